package problem

// Problems of a server's link to its hub. A shop works without the hub, so none of them is an error.
var (
	HubApprovalPending = define("HubApprovalPending", Warning, Settings, "The site waits for its approval at the hub.",
		"Approve it on the hub, with the code that `cairnctl status` shows here.")
	HubUnreachable = define("HubUnreachable", Warning, Network, "The machine has no link to the hub. It tries again within a minute.",
		"Check the uplink, cairn.fleet.url, HTTPS_PROXY in cairn.environment, and the hub.")
	HubTokenRefused = define("HubTokenRefused", Warning, Settings, "The hub knows neither this site nor its token.",
		"Run `cairnctl fleet token create` on the hub. Put that token into cairn.fleet.token, and run `cairnctl config apply`.")
	HubKeyWrong = define("HubKeyWrong", Warning, Settings, "What answers at the hub's address lacks the key that the token names. It does not get the token.",
		"Check cairn.fleet.url, and that no proxy opens TLS. If the hub was installed anew, restore its backup, or put a new token into cairn.fleet.token.")
)
