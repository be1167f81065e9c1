package runner

import "testing"

// commandsReachServer runs commands from the hub on the server of a site in the namespace default, with the label region=north.
func commandsReachServer(t *testing.T, hub host, site, server string) {
	t.Helper()
	at := "cairnctl --site " + site
	shows(t, hub, at+" version", `^\d`)
	shows(t, hub, "cairnctl --site region=north --node all version", `(?m)^`+site+`: `+server+`: \d`)
	fails(t, hub, at+" config print", `needs the level admin, and you have operate at this site`)

	does(t, hub, `kubectl create rolebinding vera --clusterrole cairn:site-view --user vera
		cairnctl kubeconfig --user vera --group viewers > /tmp/vera.kubeconfig`)
	at += " --kubeconfig /tmp/vera.kubeconfig"
	shows(t, hub, at+" logs cairnd", `remote command started" user=fleet:vera level=view`)
	fails(t, hub, at+" restart dns", `needs the level operate, and you have view at this site`)
}

// commandsReachAgent runs commands from the hub on an agent, which its server passes on.
func commandsReachAgent(t *testing.T, hub host, site, agent string) {
	t.Helper()
	at := "cairnctl --site " + site + " --node " + agent
	shows(t, hub, at+" logs cairnd", `remote command started" user=fleet:\S+ level=operate`)
	fails(t, hub, at+" config print", `needs the level admin, and you have operate at this site`)
	fails(t, hub, at+"-2 version", `has no server or agent named`)
}
