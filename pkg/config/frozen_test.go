package config

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenFiles(t *testing.T) {
	for sample, holds := range map[string]func(c *Config) bool{
		"config/8.0/server.yaml":  func(c *Config) bool { return c.Hostname == "till-07" && c.Cairn.Backup.S3.Bucket == "shops" },
		"config/8.0/install.yaml": func(c *Config) bool { return c.Cairn.Install.Device == "/dev/sda" },
		"config/8.0/netboot.yaml": func(c *Config) bool { return len(c.Cairn.Install.Cluster) == 1 },
		"config/9.0/offline.yaml": func(c *Config) bool { return c.Cairn.Cluster.OfflineStart == OfflineWithSecrets },
		"config/9.0/backup.yaml":  func(c *Config) bool { return c.Cairn.Backup.RateLimit() == 250_000 },
		"config/10.0/fleet.yaml":  func(c *Config) bool { return c.Cairn.Hub.Port == 8443 && c.Cairn.Fleet.Allowed() == AllowView },
	} {
		c, err := Parse(sample, frozen.Read(t, sample))
		if err != nil || !holds(c) {
			t.Fatalf("Parse(%s) = %+v, %v", sample, c, err)
		}
		again, err := c.Marshal()
		var want, got any
		if err := errors.Join(err, yaml.Unmarshal(frozen.Read(t, sample), &want), yaml.Unmarshal(again, &got)); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("this release writes %s differently (-sample +written):\n%s", sample, d)
		}
	}
}
