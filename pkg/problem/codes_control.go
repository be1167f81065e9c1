package problem

// Problems of a server's control plane.
var (
	APIServerNotReady = define("APIServerNotReady", Error, ControlPlane, "The API server runs, but its readiness checks fail.",
		"`kubectl get --raw '/readyz?verbose'` lists the checks, and `cairnctl logs control` says why they fail.")
	SetupIncomplete = define("SetupIncomplete", Error, ControlPlane,
		"The server could not write an object that Kubernetes or Cairn needs, such as a role or an admission policy.", controlRetries)
	MigrationFailed = define("MigrationFailed", Error, ControlPlane,
		"The server could not convert the cluster's objects to the format of its release. It admits no machines.", controlRetries)
	ControllersNotRunning = define("ControllersNotRunning", Error, ControlPlane,
		"The server should run Kubernetes' controllers and scheduler, and cannot.", controlRetries)
	CertificatesNotRenewed = define("CertificatesNotRenewed", Error, ControlPlane,
		"The server could not write certificates that are due. It uses those that it has.", controlRetries)
	AuditLogInMemory = define("AuditLogInMemory", Error, ControlPlane, "The disk had no room for the audit log, so the log is in memory.",
		"Free space on /var, then run `cairnctl restart control`.")
	RevocationsNotSaved = define("RevocationsNotSaved", Warning, ControlPlane,
		"The server could not write its copy of the revoked kubeconfigs, revoked tokens and removed nodes.", controlRetries)
	ServerClockWrong = define("ServerClockWrong", Error, ControlPlane, "The server's clock differs from those of the other servers.",
		"Set the clock that is wrong, or give the machines a time server.")
	ClusterSplit = define("ClusterSplit", Error, ControlPlane,
		"Another server has this cluster's keys and a store of its own, as after a restore. Nodes may follow either.",
		"Switch off the server that you do not want, and see `cairnctl help dead-machine`.")

	ControllerFailing = define("ControllerFailing", Error, Addons, "One of Cairn's own controllers fails again and again.", controlRetries)

	WebhookUnavailable = define("WebhookUnavailable", Error, Addons,
		"An admission webhook with failurePolicy Fail does not answer, so the API server refuses what it is to check.",
		"Get the webhook's pods running, or delete its configuration.")
	AdmissionDenied = define("AdmissionDenied", Error, Addons,
		"A webhook, an admission policy or a quota denies a request that nodes or pods need in order to run.",
		"Change it so that it admits the request, or delete it.")
)

const controlRetries = "Cairn tries again by itself. `cairnctl logs control` has the error."
