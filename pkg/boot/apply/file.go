package apply

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// File is the owner's config file after a Request.
type File struct {
	config.Source
	// Dropped are the paths of the keys that Request.Replace removes from the file.
	Dropped []string
	// Extended are the paths of the lists that keep entries which Request.File lacks.
	Extended []string
	// Overridden are the keys of Request.File that have no effect, at the place of the value that wins.
	Overridden config.Problems

	warnings   []string
	afterTrial []byte // the owner's config file when the trial ends; nil if it stays as it is
}

const howToEdit = "To fix or drop a key of that file: cairnctl config print > FILE, edit it, and cairnctl config apply --replace FILE"

// nextFile returns what r makes of the owner's config file.
func nextFile(s State, r Request) (File, error) {
	before, after := sources.AroundOwners(s.Sources, s.Root)
	f := File{Source: *r.File, Overridden: config.Overridden(*r.File, after)}
	patched, err := config.Patch(before, s.Applied, *r.File)
	switch {
	case r.Replace: // the old file may be broken, and Merge checks the new one
		f.Dropped = patched.Kept
	case err != nil:
		return File{}, withHint(s, err)
	case len(patched.Kept)+len(patched.Extended) > 0:
		f.Source, f.Extended, f.warnings = config.Source{Name: s.Applied.Name, Data: patched.Text}, patched.Extended, patched.Warnings.Lines()
	}
	return f, nil
}

// explain returns the problems of a merged file at the lines of the two files that it is made of. Nobody has seen its own lines.
func (f File) explain(s State, r Request, err error) error {
	if r.File == nil || r.Replace || f.Name != s.Applied.Name {
		return err
	}
	before, after := sources.AroundOwners(s.Sources, s.Root)
	if _, _, apart := config.Merge(slices.Concat(before, []config.Source{s.Applied, *r.File}, after)); apart != nil {
		err = apart
	}
	return fmt.Errorf("%w\n%s is merged into %s. %s", err, r.File.Name, sources.Owner, howToEdit)
}

// withHint says what to do if err is about the owner's config file.
func withHint(s State, err error) error {
	if problems, _ := errors.AsType[config.Problems](err); len(problems) > 0 && problems[0].File == s.Applied.Name {
		return fmt.Errorf("%w\n%s", err, howToEdit)
	}
	return err
}

// afterTrial returns the owner's config file without the SSH keys that the configuration on trial removes, or nil if it removes
// none. If no key would be left, they all come back: the trial must not lock the owner out.
func afterTrial(s State, tried *config.Config) (file []byte, warning string) {
	keys := config.Salvage(sources.WithOwners(s.Sources, s.Root, s.Applied)).SSHAuthorizedKeys
	left := slices.DeleteFunc(slices.Clone(keys), func(old string) bool {
		return !slices.ContainsFunc(tried.SSHAuthorizedKeys, func(key string) bool { return config.KeyID(key) == config.KeyID(old) })
	})
	if len(left) == len(keys) {
		return nil, ""
	}
	const comeBack = "the SSH keys that this trial removes come back unless you confirm it"
	if len(left) == 0 {
		return nil, comeBack + ", because it keeps none of the present ones"
	}
	snippet, err := (&config.Config{SSHAuthorizedKeys: left}).Marshal()
	patched, wrong := config.Patch(nil, s.Applied, config.Source{Name: "the remaining SSH keys", Data: snippet})
	_, _, refused := config.Merge(sources.WithOwners(s.Sources, s.Root, config.Source{Name: s.Applied.Name, Data: patched.Text}))
	if errors.Join(err, wrong, refused) != nil {
		return nil, comeBack
	}
	return patched.Text, "the SSH keys that this trial removes stay removed when it ends"
}
