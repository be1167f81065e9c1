package bundle

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/cairn-os/cairn/pkg/linux/smallfile"
	"github.com/cairn-os/cairn/pkg/usertext"
)

const maxKeyFile = 64 << 10

// LoadSigner reads an SSH key. If the file has a public key, ssh-agent signs, until ctx ends. passphrase is called for a key that has one.
func LoadSigner(ctx context.Context, path string, passphrase func() (string, error)) (ssh.Signer, error) {
	data, err := smallfile.Read(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	data = usertext.Decode(data)
	signer, err := ssh.ParsePrivateKey(data)
	if _, locked := errors.AsType[*ssh.PassphraseMissingError](err); locked {
		var words string
		if words, err = passphrase(); err == nil {
			signer, err = ssh.ParsePrivateKeyWithPassphrase(data, []byte(words))
		}
	} else if public, _, _, _, notPublic := ssh.ParseAuthorizedKey(data); err != nil && notPublic == nil {
		signer, err = fromAgent(ctx, public)
	}
	if err != nil {
		return nil, fmt.Errorf("the SSH key %s: %w", path, err)
	}
	return signer, nil
}

func fromAgent(ctx context.Context, key ssh.PublicKey) (ssh.Signer, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", os.Getenv("SSH_AUTH_SOCK"))
	if err != nil {
		return nil, errors.New("it is a public key, and no ssh-agent answers; give the private key")
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	signers, err := agent.NewClient(conn).Signers()
	if err != nil {
		return nil, fmt.Errorf("ask ssh-agent: %w", err)
	}
	for _, s := range signers {
		if bytes.Equal(s.PublicKey().Marshal(), key.Marshal()) {
			return s, nil
		}
	}
	return nil, errors.New("ssh-agent lacks it; add it with ssh-add, or give the private key")
}
