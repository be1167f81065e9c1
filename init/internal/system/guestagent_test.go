package system

import (
	"path/filepath"
	"testing"
)

func TestVirtioPort(t *testing.T) {
	class := tree(t, map[string]string{
		"vport1p0/dev": "", "vport1p1/name": "com.redhat.spice.0\n", "vport2p1/name": guestAgentPort + "\n",
	})
	for _, c := range []struct{ class, name, want string }{
		{class, guestAgentPort, "/dev/vport2p1"},
		{class, "org.qemu.guest_agent", ""},
		{filepath.Join(class, "missing"), guestAgentPort, ""},
	} {
		if got := virtioPort(c.class, c.name); got != c.want {
			t.Errorf("virtioPort(%q, %q) = %q; want %q", c.class, c.name, got, c.want)
		}
	}
}
