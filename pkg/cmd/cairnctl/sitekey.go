package main

import (
	"bytes"
	"errors"
	"io"

	"github.com/cairn-os/cairn/pkg/usertext"
)

// keyForHub returns the key file in, unless it has an SSH key. The hub sees what it passes on, and could log in with that key.
func keyForHub(in io.Reader) (io.Reader, error) {
	const maxKeyFile = 1 << 20 // a machine refuses a larger one
	head, err := io.ReadAll(io.LimitReader(in, maxKeyFile))
	if err != nil {
		return nil, err
	}
	if bytes.Contains(usertext.Decode(head), []byte("PRIVATE KEY-----")) {
		return nil, errors.New("the key file has an SSH key, which the hub would see, so nothing was sent. " +
			"Use an age key or a passphrase, or log in to the machine and run the command there; see `cairnctl help reach`")
	}
	return io.MultiReader(bytes.NewReader(head), in), nil
}
