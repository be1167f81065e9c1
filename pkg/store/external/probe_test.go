package external

import "testing"

func TestIsOff(t *testing.T) {
	for setting, want := range map[string]bool{
		"0": true, "off": true, "OFF": true, "1": false, "on": false, "ON": false, "NO_LOCK": false, "NO_LOCK_NO_ADMIN": false,
	} {
		if got := isOff(setting); got != want {
			t.Errorf("isOff(%q) = %v; want %v", setting, got, want)
		}
	}
}
