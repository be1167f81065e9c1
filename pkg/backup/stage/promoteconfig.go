package stage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

// promotedConfig is what makes an agent's configuration that of the server whose place it takes.
type promotedConfig struct {
	settings []byte // of the whole cluster; the agent's own config files win over them
	role     []byte // the content of config.PromotedFile
	notes    []string
}

// promoteConfig returns the config files for an agent with the sources own. It is an error if they do not fit together. With onlyRole it
// takes no settings but those that a server cannot do without.
func promoteConfig(b *backup.Reader, own []config.Source, onlyRole bool) (p promotedConfig, err error) {
	old, err := configOf(b)
	if err != nil {
		return p, err
	}
	own = slices.DeleteFunc(withoutRestored(own), config.Source.Promotes)
	machine := config.Salvage(own)
	taken := &config.Config{Cairn: config.Cairn{Datastore: old.Cairn.Datastore}}
	if !onlyRole {
		taken = clusterSettings(old)
		p.notes = configNotes(b.Header.Node, old, machine)
	}
	taken.Cairn.AgentToken = old.Cairn.AgentToken
	leaveOut(taken, machine)
	if p.settings, err = marshalRestored(taken, b.Header.Node); err != nil {
		return p, err
	}
	role := config.Config{Cairn: config.Cairn{Role: config.RoleServer, ServerURL: old.Cairn.ServerURL, Token: old.Cairn.Token}}
	if p.role, err = role.Marshal(); err != nil {
		return p, err
	}
	p.role = append(fmt.Appendf(nil, "# This agent has replaced the server %s. Only this file sets role, server_url and token.\n", b.Header.Node), p.role...)

	promoted := config.Source{Name: filepath.Join(layout.StateDir, config.PromotedFile), Data: p.role}
	if later := slices.IndexFunc(own, readAfterPromoted); later >= 0 {
		return p, fmt.Errorf("%s would win over %s; give it a name that sorts before that", own[later].Name, promoted.Name)
	}
	c, _, err := config.Merge(slices.Concat([]config.Source{{Name: backupConfig, Data: p.settings}}, own, []config.Source{promoted}))
	if err == nil && (c.Cairn.ServerURL != old.Cairn.ServerURL || c.Cairn.Token != old.Cairn.Token) {
		err = errors.New("k3s's arguments, variables or config file name a server or a token; use cairn.server_url and cairn.token instead")
	}
	return p, err
}

func readAfterPromoted(s config.Source) bool {
	dir, name := filepath.Split(config.PromotedFile)
	return strings.HasSuffix(filepath.Dir(s.Name)+"/", dir) && filepath.Base(s.Name) > name
}

// clusterSettings returns the part of a server's configuration that its cluster and its pods depend on, and nothing of its hardware or network.
func clusterSettings(server *config.Config) *config.Config {
	c := server.PassedOn(config.RoleServer)
	c.Cairn.Password, c.Cairn.SerialConsole, c.Cairn.DNSNameservers = "", "", nil
	c.Cairn.Cluster.KubeletArgs, c.Cairn.Cluster.OfflineStart = nil, ""
	c.Cairn.Backup, c.Cairn.Hub = server.Cairn.Backup, server.Cairn.Hub
	c.Cairn.Labels = maps.Clone(server.Cairn.Labels) // its pods may select their node by them
	delete(c.Cairn.Labels, "topology.kubernetes.io/zone")
	for _, f := range server.WriteFiles {
		if strings.Contains(f.Path, "/"+backup.ManifestsDir+"/") || strings.Contains(f.Path, "/"+backup.StaticDir+"/") {
			c.WriteFiles = append(c.WriteFiles, f)
		}
	}
	return c
}

// configNotes says what the pods and backups of the server with that name may miss on the machine.
func configNotes(name string, server, machine *config.Config) (notes []string) {
	note := func(when bool, format string, args ...any) {
		if when {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	own := machine.Cairn
	note(len(server.InitCmd)+len(server.BootCmd)+len(server.RunCmd) > 0,
		"the commands of %s, such as run_cmd, are not taken. If they mount a disk or the folder of backups, add them to this machine's config file", name)
	note(len(machine.WriteFiles) > 0 && len(clusterSettings(server).WriteFiles) > 0,
		"this machine's write_files replace those of %s. Add the files that the cluster's settings name", name)
	note(own.Backup.HasTarget() && server.Cairn.Backup.HasTarget() && own.Backup.Target() != server.Cairn.Backup.Target(),
		"the cluster's backups go to this machine's own target, not to that of %s", name)
	note(server.Cairn.Netboot.DHCPRange != "" && own.Netboot.DHCPRange == "", "%s was the network's DHCP server, and this machine does not become that", name)
	note(slices.ContainsFunc(own.Taints, func(t string) bool { return !slices.Contains(server.Cairn.Taints, t) }),
		"this machine keeps its cairn.taints, so the pods of %s run here only if they tolerate them", name)
	for _, key := range slices.Sorted(maps.Keys(server.Cairn.Labels)) {
		value := server.Cairn.Labels[key]
		note(cmp.Or(own.Labels[key], value) != value, "this machine keeps its value of the label %s, so pods that select that of %s do not run here", key, name)
	}
	return notes
}
