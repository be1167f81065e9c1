package config

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

// objectCheck returns the check of the values of one mapping of type t against each other, or nil. It runs only if each
// value is valid.
func objectCheck(t reflect.Type) func(r *reader, n *yaml.Node, path string) {
	switch t {
	case reflect.TypeFor[File]():
		return checkFileObject
	case reflect.TypeFor[Interface]():
		return checkInterfaceObject
	case reflect.TypeFor[WiFi]():
		return checkWiFiObject
	case reflect.TypeFor[Enterprise]():
		return checkEnterpriseObject
	case reflect.TypeFor[Route]():
		return checkRouteObject
	case reflect.TypeFor[TangServer]():
		return checkTangServerObject
	case reflect.TypeFor[Datastore]():
		return checkDatastoreObject
	case reflect.TypeFor[Cluster]():
		return checkClusterObject
	case reflect.TypeFor[Registries]():
		return checkRegistriesObject
	case reflect.TypeFor[Window]():
		return checkWindowObject
	case reflect.TypeFor[Health]():
		return checkHealthObject
	case reflect.TypeFor[CriticalPods]():
		return checkCriticalPodsObject
	case reflect.TypeFor[Probe]():
		return checkProbeObject
	case reflect.TypeFor[HTTPProbe]():
		return checkHTTPProbeObject
	}
	return nil
}

// differ wants the entries of the list below key to differ in the value that of returns. message describes the
// problem of the second one.
func (r *reader) differ(n *yaml.Node, path, key, message string, of func(string) string) {
	list := get(n, key)
	if list == nil {
		return
	}
	seen := map[string]bool{}
	for i, entry := range list.Content {
		what := of(entry.Value)
		if seen[what] {
			r.problem(entry, element(join(path, key), i), fmt.Sprintf(message, what))
		}
		seen[what] = true
	}
}

const tooMuchContent = "the files up to this one have more than 64 MiB when unpacked"

func checkFileObject(r *reader, n *yaml.Node, path string) {
	f := decode[File](n)
	if f.Path == "" {
		r.problem(n, path, "needs a path")
	}
	if r.unpacked > maxContents {
		r.problem(n, path, tooMuchContent)
		return
	}
	data, err := f.Data()
	if r.unpacked += len(data); r.unpacked > maxContents {
		err = errors.New(tooMuchContent)
	}
	if err == nil && f.Path == K3sRegistries {
		_, err = parseRegistries("registries.yaml", data, r.strict && !r.k3os)
	}
	if isCA := strings.HasPrefix(f.Path, LocalCACerts) && strings.HasSuffix(f.Path, ".crt"); err == nil && isCA && !pemtext.HasCertificate(pemtext.Decode(data)) {
		r.refuseNew(n, join(path, "content"), "must be a certificate as PEM, or as DER with encoding: b64")
	}
	if err != nil {
		at := n
		if content := get(n, "content"); content != nil {
			at = content
		}
		r.problem(at, join(path, "content"), err.Error())
	}
}

func checkRouteObject(r *reader, n *yaml.Node, path string) {
	to, via := get(n, "to"), get(n, "via")
	switch {
	case to == nil:
		r.problem(n, path, "a route needs `to`, its destination network")
	case via == nil:
		r.problem(n, path, "a route needs `via`, its next hop")
	case netip.MustParsePrefix(to.Value).Addr().Is4() != netip.MustParseAddr(via.Value).Is4():
		r.problem(via, join(path, "via"), "IPv4 and IPv6 in one route")
	}
}
