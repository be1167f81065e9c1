package backup

import (
	"io"

	"filippo.io/age"
)

// Reencrypt copies the backup in r to w, encrypted to a new key that opens nothing else. It returns that key as a key file. It checks
// the encryption of r to its end, and keeps only a piece in memory at a time.
func Reencrypt(w io.Writer, r io.Reader, ids Identities) (keyFile []byte, err error) {
	plain, err := decrypt(r, ids)
	if err != nil {
		return nil, err
	}
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	encrypted, err := age.Encrypt(w, key.Recipient())
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(encrypted, damageReader{plain}); err != nil {
		return nil, err
	}
	return []byte(key.String() + "\n"), encrypted.Close()
}
