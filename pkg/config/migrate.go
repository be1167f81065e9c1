package config

import (
	"errors"
	"slices"
)

// Migrate returns the configuration that config files of k3OS or Kairos stand for, and warnings that name what is left out. The
// configuration may lack what another source can give; see Problem.Incomplete. The error is Problems.
func Migrate(sources []Source) (*Config, Problems, error) {
	m := newMerger()
	m.owners = true
	k := newKairos(sources)
	if k.found {
		m.fromKairos = k.translate
	}
	c, _, err := m.all(sources)
	warnings := k.inOwnKeys(m.sorted(m.warnings))
	problems, ok := errors.AsType[Problems](err)
	switch {
	case !ok:
		return c, warnings, err
	case slices.ContainsFunc(problems, func(p Problem) bool { return !p.Incomplete }):
		return nil, warnings, k.inOwnKeys(problems)
	}
	return new(decode[Config](m.root)), warnings, nil
}
