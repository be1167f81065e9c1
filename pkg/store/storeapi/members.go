package storeapi

import (
	"fmt"
	"strings"
)

// Find returns the member with a name or an ID.
func (s Status) Find(text string) (Member, error) {
	var found []Member
	var all []string
	for _, m := range s.Members {
		if m.ID.String() == text {
			return m, nil
		}
		if m.Name == text {
			found = append(found, m)
		}
		all = append(all, fmt.Sprintf("%s (%s)", m.Name, m.ID))
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return Member{}, fmt.Errorf("no member %q; there are %s", text, strings.Join(all, ", "))
	default:
		return Member{}, fmt.Errorf("%d members are named %q: give the ID of one of %s", len(found), text, strings.Join(all, ", "))
	}
}

// OthersOnline returns the names of the other members that are online.
func (s Status) OthersOnline() (names []string) {
	for _, m := range s.Members {
		if m.Online && m.ID != s.ID {
			names = append(names, m.Name)
		}
	}
	return names
}

// CheckRemove returns an error if an operator must not remove m from the store's cluster. A member that is online needs evenOnline.
func (m Member) CheckRemove(evenOnline bool) error {
	switch {
	case m.Leader:
		return fmt.Errorf("%s leads: run 'cairnctl store leader' first, so that another member leads", m.Name)
	case m.Online && !evenOnline:
		return fmt.Errorf("%s is online: stop the store there first (cairnctl stop store), or give --online", m.Name)
	}
	return nil
}
