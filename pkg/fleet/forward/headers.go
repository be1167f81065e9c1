package forward

import (
	"net/http"
	"slices"
	"strings"
)

const protocols = "Sec-Websocket-Protocol"

// The headers that pass. None has a credential, a cookie, a user or a location.
var (
	requestHeaders = []string{
		"Accept", "Accept-Encoding", "Content-Type", "If-None-Match", "User-Agent",
		"Sec-Websocket-Key", "Sec-Websocket-Version", "X-Stream-Protocol-Version",
	}
	answerHeaders = []string{
		"Content-Type", "Content-Encoding", "Etag", "Vary", "Retry-After", "Warning",
		"Sec-Websocket-Accept", protocols, "X-Stream-Protocol-Version", "X-Accepted-Stream-Protocol-Versions",
	}
)

func only(h http.Header, names []string) http.Header {
	kept := http.Header{}
	for _, name := range names {
		if values := h[name]; values != nil {
			kept[name] = slices.Clone(values)
		}
	}
	return kept
}

// requestHeader also keeps the protocols of a WebSocket, except the one in which Kubernetes takes a token.
func requestHeader(h http.Header) http.Header {
	kept := only(h, requestHeaders)
	offered := strings.FieldsFunc(strings.Join(h[protocols], ","), func(r rune) bool { return r == ',' || r == ' ' || r == '\t' })
	offered = slices.DeleteFunc(offered, func(p string) bool { return strings.Contains(p, "bearer.authorization.k8s.io") })
	if len(offered) > 0 {
		kept.Set(protocols, strings.Join(offered, ", "))
	}
	return kept
}
