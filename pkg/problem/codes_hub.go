package problem

// Problems of a hub.
var (
	HubNotServing = define("HubNotServing", Error, Addons, "The server has cairn.hub.port, and accepts no sites.", controlRetries)
	SecondHub     = define("SecondHub", Warning, Addons, "Two servers of the cluster have cairn.hub.port. Only one is the hub.",
		"Remove cairn.hub from all servers but one. If the other server is gone, this one takes over within two minutes.")
	HubHasPort = define("HubHasPort", Notice, Addons, "A Service of type LoadBalancer has the port of cairn.hub.port. On the hub, the hub gets it.",
		"If clients need the Service at this machine, give it or the hub another port.")
	SitesNotWritten = define("SitesNotWritten", Error, Addons, "The hub cannot store what sites report, so kubectl shows older states.", controlRetries)
	SitesWaiting    = define("SitesWaiting", Notice, Addons, "New sites wait at this hub for their approval.",
		"`cairnctl fleet waiting` lists them. Approve those whose code you have read from their screen.")
	NoServerConnected = define("NoServerConnected", Error, Network, "No server of a site is connected to the hub, but agents are.",
		"Have somebody switch the servers on. If they are dead, promote an agent; `cairnctl fleet status NAME` has the command.")
	SiteConflict = define("SiteConflict", Error, Addons, "A Site has the name or the key that another Site had first. The hub ignores it.",
		"Delete this Site. To move a site to another namespace, delete its Site before you create the new one.")
)
