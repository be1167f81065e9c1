package status

import "github.com/cairn-os/cairn/pkg/problem"

// Hub is the link to the hub of a server, or of an agent that reaches no server.
type Hub struct {
	URL   string   `json:"url"`
	State HubState `json:"state"`
	// Name is the site's, as the hub last told it since cairnd started.
	Name string `json:"name,omitempty"`
	// Code is what approves the site. It is set only while the site waits.
	Code string `json:"code,omitempty"`
	// Error says why there is no link.
	Error string `json:"error,omitempty"`
}

// HubState says how far the link has come.
type HubState string

// The states of a link to a hub.
const (
	HubConnecting   HubState = "connecting" // the first attempt has not ended, or the hub has not told the site's standing yet
	HubWaiting      HubState = "waiting"    // for the approval
	HubConnected    HubState = "connected"
	HubUnreachable  HubState = "unreachable"
	HubTokenRefused HubState = "token_refused"
	HubKeyWrong     HubState = "key_wrong"
)

// Waits reports whether the site waits for its approval. h may be nil.
func (h *Hub) Waits() bool { return h != nil && h.State == HubWaiting }

// String describes the link in one line.
func (h *Hub) String() string {
	text := h.URL
	if h.Name != "" {
		text += " as " + h.Name
	}
	switch h.State {
	case HubWaiting:
		return text + ": waits for its approval, with the code " + h.Code
	case HubConnected, HubConnecting:
		return text + ": " + string(h.State)
	}
	return text + ": not connected"
}

func (d *diagnosis) hub() {
	h := d.Hub
	if h == nil {
		return
	}
	switch h.State {
	case HubWaiting:
		d.add(problem.HubApprovalPending.New("", "this site waits for its approval at %s", h.URL).
			WithRemedy("On the hub, run `cairnctl fleet approve %s --name NAME`.", h.Code))
	case HubUnreachable:
		d.add(problem.HubUnreachable.New("", "this machine has no link to the hub at %s: %s", h.URL, h.Error))
	case HubTokenRefused:
		d.add(problem.HubTokenRefused.New("", "the hub at %s refuses this site: %s", h.URL, h.Error))
	case HubKeyWrong:
		d.add(problem.HubKeyWrong.New("", "what answers at %s lacks the key that cairn.fleet.token names", h.URL))
	}
}
