package fleet

import "time"

// The hub's own API, which its API server authenticates, authorizes and audits. Package kube/hub serves it from memory. A failure is
// a Status of Kubernetes. RBAC rules name it by HubGroup.
const (
	HubGroup = "hub.cairn-os.io"
	hubPath  = "/apis/" + HubGroup + "/v1"

	// SummariesPath answers GET with a SummaryList, and takes labelSelector and name. It has the Sites of the namespaces in which the
	// caller may list Sites, and is much quicker than such a list.
	SummariesPath = hubPath + "/summaries"
	// PagePath answers GET with the HTML of package page. It has the same Sites, and the applicants if the caller may list them.
	PagePath = hubPath + "/page"
	// ApplicantsPath answers GET with an ApplicantList.
	ApplicantsPath = hubPath + "/applicants"
	// ApprovalsPath answers a POST of an Approval with the Site.
	ApprovalsPath = hubPath + "/approvals"
	// TokensPath answers GET with a TokenList, and a POST of a TokenRequest with a Token. DELETE of TokensPath/ID revokes one.
	TokensPath = hubPath + "/tokens"
)

// SummaryList has Sites by name. Their status has no machines, and its problems have only code and severity, each code once.
// Its turns have only their states.
type SummaryList struct {
	Sites []Site `json:"sites"`
	// Rollouts are all that the caller may list, whatever the query selects.
	Rollouts []Rollout `json:"rollouts,omitempty"`
}

// Applicant is a site that waits for its approval.
type Applicant struct {
	Code    string    `json:"code"`
	Since   time.Time `json:"since"`
	Address string    `json:"address"` // from which it connects
	// These three are what it says of itself.
	Node    string `json:"node"`
	Serial  string `json:"serial,omitempty"`
	Version string `json:"version,omitempty"`
}

// ApplicantList has the one that has waited longest first.
type ApplicantList struct {
	Applicants []Applicant `json:"applicants"`
}

// Approval makes an Applicant a Site. The caller must be allowed to create Sites in the namespace, or with Replace to update that one.
type Approval struct {
	Code      string            `json:"code"`
	Name      string            `json:"name"`
	Namespace string            `json:"namespace,omitempty"` // empty: default, or with Replace that of the Site
	Labels    map[string]string `json:"labels,omitempty"`
	// Replace gives the key to the Site that has the name. Its former key counts no more.
	Replace bool `json:"replace,omitempty"`
}

// TokenRequest asks for a token. One without a Name lets any number of sites wait. One with a Name approves one site by itself.
type TokenRequest struct {
	Description string            `json:"description,omitempty"`
	Expires     time.Time         `json:"expires,omitzero"` // zero: never
	Name        string            `json:"name,omitempty"`
	Namespace   string            `json:"namespace,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`
}

// Token is a token of the hub.
type Token struct {
	TokenRequest
	ID   string `json:"id"`
	Text string `json:"token,omitempty"` // for cairn.fleet.token; only in the answer to a TokenRequest
	Port int    `json:"port,omitempty"`  // the hub's; the same
}

// TokenList has the tokens by their IDs.
type TokenList struct {
	Tokens []Token `json:"tokens"`
}
