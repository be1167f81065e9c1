package client

import (
	"encoding/json"
	"net/url"
	"testing"
)

func TestParseHost(t *testing.T) {
	for given, want := range map[[2]string]Host{
		{"Shop-7", ""}: {"shop-7", ""}, {"shop-7", "Till"}: {"shop-7", "till"}, {"till.back.shop-7.cairn", ""}: {"shop-7", "till.back"},
		{"shop-7.cairn", ""}: {}, {"till.shop-7.cairn", "other"}: {}, {"till.shop-7", ""}: {}, {"", ""}: {}, {"shop-7", "-oProxyCommand=x"}: {}, {"shop-7", "a b"}: {},
	} {
		if got, err := ParseHost(given[0], given[1]); got != want || (err == nil) != (want != Host{}) {
			t.Errorf("ParseHost(%q) = %#v, %v; want %#v", given, got, err, want)
		}
	}
}

func TestSiteKubeconfig(t *testing.T) {
	const own = `
current-context: office
contexts: [{name: home, context: {cluster: home, user: root}}, {name: office, context: {cluster: hub, user: ana, namespace: north}}]
clusters: [{name: home, cluster: {server: "https://home"}}, {name: hub, cluster: {server: "https://hub", certificate-authority: ca.crt}}]
users: [{name: root, user: {token: of-another-cluster}}, {name: ana, user: {exec: {command: login}}}]`
	const want = `{"apiVersion":"v1","kind":"Config","current-context":"shop","contexts":[{"name":"shop","context":{"cluster":"shop","user":"ana"}}],` +
		`"clusters":[{"name":"shop","cluster":{"certificate-authority":"/kube/ca.crt","server":"https://hub/proxy"}}],` +
		`"users":[{"name":"ana","user":{"exec":{"command":"login"}}}]}`
	server := &url.URL{Scheme: "https", Host: "hub", Path: "/proxy"}
	k, err := siteKubeconfig([]byte(own), "/kube", "shop", server)
	if got, _ := json.Marshal(k); string(got) != want || err != nil {
		t.Errorf("siteKubeconfig = %s, %v; want %s", got, err, want)
	}
	if _, err := siteKubeconfig([]byte("current-context: gone"), "/kube", "shop", server); err == nil {
		t.Error("siteKubeconfig accepts a context that is missing")
	}
}
