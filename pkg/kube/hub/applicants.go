package hub

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// maxApplicants and maxApplicantsEach bound the sites that wait: all, and those of one source.
const maxApplicants, maxApplicantsEach = 1000, 32

// applicant is a site that waits. It is forgotten with its last link.
type applicant struct {
	fleet.Applicant
	source netip.Prefix
	links  links
}

// apply lets a link wait whose key has no Site.
func (h *Hub) apply(k *link, now time.Time) error {
	t, err := h.checkToken(k.token, now)
	if err != nil {
		return err
	}
	if t.Name != "" {
		return errSpent
	}
	a := h.applicants[k.key]
	if a == nil {
		a = &applicant{source: sourceOf(k.address), links: links{}, Applicant: fleet.Applicant{
			Code: k.key.Code(), Since: now.UTC(), Address: k.address.String(), Node: k.node, Serial: k.serial, Version: k.version,
		}}
		if err := h.checkCrowd(a.source); err != nil {
			return err
		}
		h.applicants[k.key] = a
	}
	return a.links.add(k)
}

func (h *Hub) checkCrowd(source netip.Prefix) error {
	if len(h.applicants) >= maxApplicants {
		return refuse(http.StatusTooManyRequests, "%d sites wait at the hub already: approve them, or revoke their token", maxApplicants)
	}
	same := 0
	for _, a := range h.applicants {
		if a.source == source {
			same++
		}
	}
	if same >= maxApplicantsEach {
		return refuse(http.StatusTooManyRequests, "%d sites from this address wait at the hub already: approve them first", maxApplicantsEach)
	}
	return nil
}

// withdraw forgets a link that waits.
func (h *Hub) withdraw(k *link) {
	if a := h.applicants[k.key]; a != nil {
		if a.links.remove(k); len(a.links) == 0 {
			delete(h.applicants, k.key)
		}
	}
}

// dismissApplicants ends the links that wait with a token that is revoked or has expired.
func (h *Hub) dismissApplicants(now time.Time) {
	for _, a := range h.applicants {
		for _, k := range a.links {
			if _, err := h.checkToken(k.token, now); err != nil {
				k.end(errors.New("its token counts no more"))
				h.withdraw(k)
			}
		}
	}
}

// Applicants returns the sites that wait, the one that has waited longest first.
func (h *Hub) Applicants() []fleet.Applicant {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]fleet.Applicant, 0, len(h.applicants))
	for _, a := range h.applicants {
		all = append(all, a.Applicant)
	}
	slices.SortFunc(all, func(a, b fleet.Applicant) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Code, b.Code)) })
	return all
}

// keyOf returns the key of the one site that waits with a code. Case and dashes do not count. A part of a code is not enough: whoever has
// a token could make a key that shares it.
func (h *Hub) keyOf(code string) (fleet.Fingerprint, error) {
	digits := strings.NewReplacer("-", "", " ", "").Replace(strings.ToLower(code))
	want := fleet.Fingerprint(digits).Code()
	if want == "" || strings.ReplaceAll(want, "-", "") != digits {
		return "", refuse(http.StatusBadRequest, "a code has four groups of four characters, such as 3f9a-07c2-b41e-55d0: read it from the site's screen")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var found []fleet.Fingerprint
	for key, a := range h.applicants {
		if a.Code == want {
			found = append(found, key)
		}
	}
	switch len(found) {
	case 0:
		return "", refuse(http.StatusNotFound, "no site waits with the code %s: check the code, and that the site is connected", want)
	case 1:
		return found[0], nil
	}
	return "", refuse(http.StatusConflict, "%d sites wait with the code %s, so one of them is forged: revoke the token, and give the site a new one", len(found), want)
}
