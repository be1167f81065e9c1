package fleet

import (
	"strings"

	"github.com/cairn-os/cairn/pkg/problem"
)

// Cut returns text as one printable line of at most so many bytes.
func Cut(text string, most int) string {
	const more = "..."
	if text = problem.Printable(text); len(text) > most {
		return strings.ToValidUTF8(text[:most-len(more)], "") + more
	}
	return text
}
