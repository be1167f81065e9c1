package discovery

import "testing"

func TestHints(t *testing.T) {
	for host, valid := range map[string]bool{
		"192.0.2.1": true, "fd00::1": true, "till-1.example.com": true,
		"": false, "192.0.2.1:6443": false, "[fd00::1]": false, "https://till-1": false, "a b": false,
	} {
		if err := (Hints{"till-2", host}).Check(); (err == nil) != valid {
			t.Errorf("Check(%q) = %v; want it valid: %v", host, err, valid)
		}
	}
}
