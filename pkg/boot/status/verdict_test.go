package status

import "testing"

func TestVerdict(t *testing.T) {
	ready := func(name string) Process { return Process{Name: name, State: "ready"} }
	node := &Node{Name: "till-1", Ready: true, Reason: "KubeletReady"}
	for want, s := range map[string]Status{
		"Healthy.": {
			Processes: []Process{{Name: "join", State: "done", LastExit: "exit status 0"}, ready("store")}, Node: node,
			Store: &Store{Healthy: true}, Health: &Health{Healthy: true}, Config: &Config{Generation: 1},
			// A spare port, a shop that is offline, and an unplugged modem.
			Interfaces: Interfaces{{Name: "eth0"}, {Name: "eth1", Carrier: true, Gateway: "10.0.0.1"}, {Name: "lte", Missing: true}},
		},
		"Unhealthy: the network is down: eth0 has no carrier; wlan0 has no carrier. Check the cable and the switch, or the Wi-Fi.": {
			Interfaces: Interfaces{{Name: "eth0"}, {Name: "wlan0", WiFi: true}}, Node: &Node{Reason: "Unreachable"},
		},
		"Unhealthy: the network is down: enp3s0 is not found. Compare the config file with `ip link`, and see `cairnctl help network`.": {
			Interfaces: Interfaces{{Name: "enp3s0", Missing: true}},
		},
		"Unhealthy: the network is down: eth0 has no carrier; lte is not found. Check the cable and the switch, or the Wi-Fi.": {
			Interfaces: Interfaces{{Name: "eth0"}, {Name: "lte", Missing: true}},
		},
		"Unhealthy for 35s: node does not answer. Init restarts it after a minute.": {
			UptimeS: 100, Processes: []Process{ready("store"), {Name: "node", State: Silent, SinceS: 65}},
			Node: &Node{Reason: "KubeletAway", Message: "the process node is silent"}, Health: &Health{Text: "node: not Ready"},
		},
		"Unhealthy for 3m: control does not answer, because it waits for a CPU. The machine is overloaded: `top` shows by what.": {
			UptimeS: 300, Processes: []Process{{Name: "control", State: Silent, SinceS: 120, Starved: true}},
		},
		"Unhealthy for 3m: store is starting: no-leader: start the other servers. See `cairnctl logs store` if that lasts.": {
			UptimeS: 200, Processes: []Process{{Name: "store", State: "starting", SinceS: 20, Message: "no-leader:  start the\nother servers."}, {Name: "control", State: "waiting"}},
		},
		"Unhealthy for 10s: join is starting. The machine has just booted: wait a minute. See `cairnctl logs join` if that lasts.": {
			UptimeS: 29, Processes: []Process{{Name: "join", State: "starting", SinceS: 19}},
		},
		"Unhealthy for 3m: join is starting. See `cairnctl logs join` if that lasts.": {
			UptimeS: 200, Processes: []Process{{Name: "join", State: "starting", SinceS: 19}},
		},
		"Unhealthy for 5s: control is starting again; it ended before: hung, killed by SIGKILL. See `cairnctl logs control` if that lasts.": {
			UptimeS: 200, Processes: []Process{{Name: "control", State: "starting", SinceS: 195, LastExit: "hung, killed by SIGKILL"}},
		},
		"Unhealthy for 1s: control ended: exit status 1. Init starts it again. See `cairnctl logs control`.": {
			UptimeS: 200, Processes: []Process{{Name: "control", State: "backoff", SinceS: 199, LastExit: "exit status 1"}},
		},
		"Unhealthy: Cairn is not installed: /dev/sda is not blank. See `cairnctl help install`.": {
			Config: &Config{Idle: IdleInstaller}, Processes: []Process{ready("cairnd"), {Name: "install", State: "backoff", Message: "/dev/sda is not blank"}},
		},
		"Unhealthy for 2d: sshd was stopped. Start it with `cairnctl start sshd`.": {
			UptimeS: 180000, Processes: []Process{{Name: "sshd", State: "stopped", SinceS: 100}},
		},
		"Unhealthy: the store: follower, no quorum. See `cairnctl store status`.": {
			Store: &Store{Text: "follower, no quorum"}, Node: &Node{Reason: "Unreachable"},
			Processes: []Process{{Name: "control", State: "ready", Message: "default objects not checked: no quorum"}},
		},
		"Unhealthy: control warns: default objects not checked: denied by a webhook. See `cairnctl logs control`.": {
			Node: node, Processes: []Process{ready("store"), {Name: "control", State: "ready", Message: "default objects not checked: denied by a webhook"}},
		},
		"Unhealthy for 5h: no API server answers: i/o timeout. See `cairnctl status` on the servers. " + reconnectAdvice: {
			UptimeS: 20000, Node: &Node{Reason: "Unreachable", Message: "i/o timeout", LastReadyS: 2000},
		},
		"Unhealthy: the Node is not Ready: KubeletNotReady: no CNI. See `cairnctl logs node`.": {
			Node: &Node{Reason: "KubeletNotReady", Message: "no CNI"}, Health: &Health{Text: "node: not Ready"},
		},
		"Unhealthy: a check fails: till: exit status 1. See `cairnctl help troubleshooting`.": {
			Node: node, Health: &Health{Text: "till: exit status 1"},
		},
		"Unhealthy: the configuration is wrong, and an earlier one is in use. Fix the errors below, and restart the machine.": {
			Node: node, Config: &Config{Generation: 7, Problem: "config.yaml:2: hostnam"},
		},
	} {
		if got := s.Judge().String(); got != want {
			t.Errorf("Judge(%+v)\n     = %s\nwant   %s", s, got, want)
		}
	}
}
