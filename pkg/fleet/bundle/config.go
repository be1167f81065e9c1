package bundle

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/change"
)

// Config returns the config file for the servers or the agents: that of their role, merged into that of all. It returns nil if f has
// neither.
func (f Files) Config(part Part) ([]byte, error) {
	var merged config.Source
	for _, name := range []string{configOfAll, configOfServers, configOfAgents} {
		text, ok := f[name]
		if !ok || !slices.Contains(partsOf(name), part) {
			continue
		}
		file := config.Source{Name: name, Data: []byte(text)}
		patched, err := config.Patch(nil, merged, file)
		if err == nil {
			err = checkKeys(file)
		}
		if err != nil {
			return nil, err
		}
		merged = config.Source{Name: name, Data: patched.Text}
	}
	return merged.Data, nil
}

// checkKeys refuses the keys that a trial cannot take back.
func checkKeys(file config.Source) error {
	c := config.Salvage([]config.Source{file})
	if !c.Cairn.Fleet.IsZero() {
		return fmt.Errorf("%s: a bundle cannot change cairn.fleet", file.Name)
	}
	if keys := change.Between(&config.Config{}, c).Reboot; len(keys) > 0 {
		return fmt.Errorf("%s: a bundle cannot set what only a boot applies: %s", file.Name, strings.Join(keys, ", "))
	}
	return nil
}

// checkConfig checks a config file that is filled with sample. It passes over the problems of lines that have that: each site checks the
// file again with its own values.
func checkConfig(name, text string) error {
	file, lines := config.Source{Name: name, Data: []byte(text)}, strings.Split(text, "\n")
	_, err := config.Patch(nil, config.Source{}, file)
	if problems, ok := errors.AsType[config.Problems](err); ok {
		err = nil
		if problems = slices.DeleteFunc(problems, func(p config.Problem) bool {
			hasSample := p.Line > 0 && p.Line <= len(lines) && strings.Contains(lines[p.Line-1], sample)
			return hasSample && !strings.Contains(p.Message, "unknown key")
		}); len(problems) > 0 {
			err = problems
		}
	}
	return errors.Join(err, checkKeys(file))
}
