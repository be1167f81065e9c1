package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/problem"
)

// mostNodes is the most that Kubernetes supports.
const mostNodes = 5000

// NodeList is the answer at NodesPath.
type NodeList struct {
	Nodes []string `json:"nodes"`
	// Incomplete says why machines may be missing. Only the list of a site has it.
	Incomplete string `json:"incomplete,omitempty"`
}

// ReadNodes reads a NodeList that may be hostile. Each name in the result is a ValidNode, and is there once.
func ReadNodes(r io.Reader) (NodeList, error) {
	var list NodeList
	if err := json.NewDecoder(io.LimitReader(r, 1<<20)).Decode(&list); err != nil {
		return NodeList{}, fmt.Errorf("read the list of machines: %w", err)
	}
	if len(list.Nodes) > mostNodes || slices.ContainsFunc(list.Nodes, func(name string) bool { return !ValidNode(name) }) {
		return NodeList{}, errors.New("the list of machines is too long, or has a name that no machine can have")
	}
	slices.Sort(list.Nodes)
	return NodeList{Nodes: slices.Compact(list.Nodes), Incomplete: fmt.Sprintf("%.512s", problem.Printable(list.Incomplete))}, nil
}

// ValidNode reports whether name has only the characters of a Node's name. It is then safe in a URL, a file's name and a terminal.
func ValidNode(name string) bool {
	const alphanumeric = "abcdefghijklmnopqrstuvwxyz0123456789"
	return name != "" && len(name) <= 253 && strings.Contains(alphanumeric, name[:1]) && strings.Trim(name, alphanumeric+".-") == ""
}
