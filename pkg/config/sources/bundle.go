package sources

import (
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

const (
	// Bundle is the config file that a bundle of the hub has brought. Its name lets it win over the owner's files, and over
	// config.PromotedFile.
	Bundle = Dir + "/zzz-bundle.yaml"
	// BundleTrial takes the place of Bundle while it exists, as Trial takes that of Owner.
	BundleTrial = layout.RunDir + "/bundle-on-trial.yaml"
)

// AroundBundle returns what Find has found before the place of Bundle, there, and after it. own has no Data if there is no such file.
func AroundBundle(all []config.Source, root string) (before []config.Source, own config.Source, after []config.Source) {
	own.Name = filepath.Join(root, Bundle)
	for _, s := range all {
		switch inDir := filepath.Dir(s.Name) == filepath.Join(root, Dir); {
		case s.Name == filepath.Join(root, AccessFile): // Find adds it anew
		case s.Name == own.Name:
			own = s
		case inDir && s.Name > own.Name:
			after = append(after, s)
		default:
			before = append(before, s)
		}
	}
	return before, own, after
}

// WithBundle returns what Find would find with text as the file Bundle. all is what it has found.
func WithBundle(all []config.Source, root string, text []byte) []config.Source {
	before, own, after := AroundBundle(all, root)
	all, _ = withoutRemoved(root, slices.Concat(before, []config.Source{{Name: own.Name, Data: text}}, after))
	return all
}
