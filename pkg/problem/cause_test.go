package problem

import "testing"

func TestCause(t *testing.T) {
	for message, want := range map[string]string{
		`failed to create shim task: exec: "redis-server --requirepass tulip": executable file not found in $PATH`:                                                     "executable file not found",
		`MountVolume.SetUp failed for volume "menu" : configmap "menu" not found`:                                                                                      `configmap "menu" not found`,
		`mount -t cifs -o password=tulip //nas/a: permission denied; again: permission denied`:                                                                         "permission denied",
		`couldn't find key pin in Secret shop/db`:                                                                                                                      "couldn't find key pin in Secret shop/db",
		`helm upgrade: failed to create typed patch object (shop/a; /v1, Kind=Secret): .stringData.pin: expected string, got &value.valueUnstructured{Value:73914628}`: "stringData.pin must be text: put it in quotes",
		`admission webhook "a.example.com" denied the request: tulip is too short`:                                                                                     `admission webhook "a.example.com" denied the request`,
		`Get "https://ana:tulip@charts.example.com": dial tcp: lookup charts.example.com: no such host`:                                                                "no such host",
		`spec.replicas: Invalid value: "tulip"`:                                                                                                                        "spec.replicas: Invalid value",
		`Readiness probe failed: password=tulip`:                                                                                                                       "",
	} {
		if got := Cause(message); got != want {
			t.Errorf("Cause(%q) = %q; want %q", message, got, want)
		}
	}
}
