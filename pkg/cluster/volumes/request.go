package volumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"

	"github.com/cairn-os/cairn/pkg/layout"
)

// Socket is where the process node takes one Request on each connection, and gives one Answer. Both are JSON.
const Socket = layout.RunDir + "/volumes.sock"

// The verbs of a Request. They are the subcommands of cairnctl volumes.
const (
	Restore     = "restore"
	CreateEmpty = "create-empty"
	Remove      = "remove"
)

// Request asks the node to change a volume.
type Request struct {
	Verb      string `json:"verb"`
	Directory string `json:"directory,omitempty"` // see Find
	Claim     string `json:"claim,omitempty"`     // NAMESPACE/CLAIM; for Restore, empty means the directory's own
	Dir       string `json:"dir,omitempty"`       // one more place to look for Directory
}

// Answer says what the node did, or why it did not.
type Answer struct {
	Message string `json:"message,omitempty"`
	Error   string `json:"error,omitempty"`
}

// Ask sends a request to the socket at path, and returns the answer's message.
func Ask(ctx context.Context, path string, r Request) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return "", fmt.Errorf("the node does not answer: it must reach its cluster, and local-storage must be on; see 'cairnctl status' (%w)", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return "", fmt.Errorf("ask the node: %w", err)
	}
	var a Answer
	if err := json.NewDecoder(conn).Decode(&a); err != nil {
		return "", fmt.Errorf("the node gave no answer; 'cairnctl volumes' shows what it did: %w", err)
	}
	if a.Error != "" {
		return "", errors.New(a.Error)
	}
	return a.Message, nil
}
