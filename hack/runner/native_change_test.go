package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// person logs in by ssh.
type person struct {
	name, key string
	signer    ssh.Signer
}

func newPerson(t *testing.T, name string) person {
	path := filepath.Join(t.TempDir(), name)
	key, err := NewKey(path)
	must(t, err)
	signer, err := readKey(path)
	must(t, err)
	return person{name, key + " " + name + "@laptop", signer}
}

func (p person) login(ctx context.Context, address string) error {
	_, err := (&Shell{addr: address + ":22", signer: p.signer}).Run(ctx, "true")
	return err
}

// admits waits until a machine lets one person in, and then expects it to refuse another.
func admits(t *testing.T, address string, in, out person) {
	t.Helper()
	ctx := within(t, 3*time.Minute)
	var last error
	if retry.Poll(ctx, time.Second, func(ctx context.Context) bool { last = in.login(ctx, address); return last == nil }) != nil {
		t.Fatalf("%s cannot log in: %v", in.name, last)
	}
	if err := out.login(ctx, address); !errors.Is(err, errNoLogin) {
		t.Fatalf("%s logs in: %v; want a refusal", out.name, err)
	}
}

// TestNativeLeaver removes one of the seed's SSH keys. It stays out through further changes, a trial, a broken file and a reset. Then
// a replacement keeps the restored configuration through a reset.
func TestNativeLeaver(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	const (
		name, address = "leaver", "10.88.0.188"
		applied       = "/var/lib/cairn/config.yaml"
		manifest      = manifests + "menu.yaml"
		menu          = "{apiVersion: v1, kind: ConfigMap, metadata: {name: menu, namespace: default}, data: {soup: %s}}"
	)
	ana, ben, carl := newPerson(t, "ana"), newPerson(t, "ben"), newPerson(t, "carl")
	f, o := newFleet(t), newOwner(t)
	f.useRoomyDisk()
	network := "cairn: {network: {interfaces: {eth0: {addresses: [" + address + "/24], gateway: 10.88.0.1}}}}\n"
	seed := fmt.Sprintf("hostname: %s\nssh_authorized_keys: [%s, %s, %s]\nwrite_files: [{path: %s, content: %q}]\n%s",
		name, ana.key, ben.key, carl.key, manifest, fmt.Sprintf(menu, "leek"), network)
	// Each start gets its applied file anew, so the test hands that back.
	spec := func(seed string) fleetSpec {
		own, _ := os.ReadFile(filepath.Join(f.dir, name, applied)) // there is none at first
		return fleetSpec{name: name, address: address, files: map[string][]byte{"/run/cairn/sys/seed/config.yaml": []byte(seed), applied: own}}
	}
	restart := func(seed, line string) *Native {
		f.restart(within(t, 3*time.Minute), t, spec(seed), line)
		return f.machine(name)
	}
	m := f.blank(spec(seed))
	must(t, ben.login(t.Context(), address))

	t.Log("Ben leaves, and backups begin. A snippet changes neither.")
	first := fmt.Sprintf("# Ben has left.\nssh_authorized_keys: [%s, %s]\ncairn: {backup: {folder: /var/lib/usb, schedule: manual}}", ana.key, carl.key)
	answers(t, m, apply(first, ""), `- ssh_authorized_keys = ssh-ed25519 SHA256:\S+ ben@laptop`)
	admits(t, address, ana, ben)
	lacks(t, does(t, m, apply("cairn: {health: {support_text: Ask Kim}}\nwrite_files: [{path: /etc/shop, content: seven}]", "")), "- ")
	admits(t, address, ana, ben)
	answers(t, m, "cairnctl config print", `(?s)# Ben has left.*/var/lib/usb.*Ask Kim.*menu.yaml.*/etc/shop`)
	answers(t, m, apply("hostname: "+name, "--replace --dry-run"), `(?s)- cairn.backup.folder.*loses: ssh_authorized_keys, cairn, write_files`)

	t.Log("A trial ends, and Carl stays out.")
	does(t, m, apply("ssh_authorized_keys: ["+ana.key+"]\ncairn: {health: {support_text: Ask Lee}}", "--try 10s"))
	shows(t, m, "grep -c 'Ask Kim' /run/cairn/config.yaml || true", `^1$`)
	admits(t, address, ana, carl)

	t.Log("A broken file lets nobody in, and the boot leaves a newer manifest alone.")
	does(t, m, "cat > "+manifest, fmt.Sprintf(menu, "pea"))
	good := does(t, m, "cairnctl config print")
	does(t, m, "echo '{' > "+applied)
	m = restart(seed, "cairnctl reboot")
	admits(t, address, ana, ben)
	shows(t, m, "kubectl get configmap menu -o jsonpath={.data.soup}; echo; cat "+manifest, `(?s)^pea\n.*soup: pea`)
	fails(t, m, apply(good, ""), `config apply --replace FILE`)
	does(t, m, apply(good, "--replace"))
	shows(t, m, "kubectl get nodes", ` Ready `)
	backup := o.backUp(m)

	t.Log("A reset removes the applied file, and the seed's keys stay out.")
	fails(t, m, "cairnctl reset </dev/null", `(?s)No backup is known.*nothing was changed`)
	m = restart(seed, "cairnctl reset --yes")
	admits(t, address, ana, ben)
	admits(t, address, ana, carl)
	lacks(t, does(t, m, "cairnctl config show"), "cairn.backup")
	does(t, m, apply(fmt.Sprintf("ssh_authorized_keys: [%s, %s]", ana.key, ben.key), ""))
	admits(t, address, ben, carl)

	t.Log("A replacement keeps the backup's configuration and its newer manifest.")
	f.destroy(name)
	seed = "hostname: " + name + "\n" + network
	f.blank(spec(seed))
	m = o.restore(f, name, backup, "")
	admits(t, address, ana, ben)
	answers(t, m, "cat "+manifest, `soup: pea`)
	m = restart(seed, "cairnctl reset --keep-config --yes")
	admits(t, address, ana, ben)
	answers(t, m, "cairnctl config show", `cairn.backup.folder = /var/lib/usb`)
}
