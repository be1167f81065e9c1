// Package usertext turns the bytes of a file that a person saved into text. Whatever reads such a file calls it, and guesses
// nothing about encodings itself.
package usertext

import (
	"bytes"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns data as UTF-8 without a byte order mark, and with \n at the ends of lines. The mark says whether data is UTF-16.
// Bytes that are not UTF-8 stay, so that the reader of a format can name their line.
func Decode(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // it replaces broken UTF-16 by U+FFFD, and does not fail
	text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n")) // the marks of files that were joined
}

// ReadFile returns the decoded content of the file at path.
func ReadFile(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Decode(data), nil
}
