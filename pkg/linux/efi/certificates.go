package efi

import (
	"encoding/binary"
	"errors"
	"io/fs"
)

const (
	databases = "d719b2cb-3d3a-4596-a3bc-dad00e67656f" // EFI_IMAGE_SECURITY_DATABASE_GUID
	shim      = "605dab50-e046-4300-abb6-3dd810dd8b23" // SHIM_LOCK_GUID

	x509Kind = "\xa1\x59\xc0\xa5\xe4\x94\xa7\x4a\x87\xb5\xab\x15\x5c\x2b\xf0\x72" // EFI_CERT_X509_GUID, as in memory
)

// FirmwareCertificates returns the certificates of db in DER. Under Secure Boot the firmware starts what they have signed.
func FirmwareCertificates() ([][]byte, error) { return certificates("db", databases) }

// ShimCertificates returns in DER the certificates that shim trusts besides those of db. There are none if shim has not run.
func ShimCertificates() ([][]byte, error) { return certificates("MokListRT", shim) }

// certificates reads a variable that is a row of EFI_SIGNATURE_LISTs, up to the first damaged one. It leaves digests out.
func certificates(name, vendor string) (all [][]byte, err error) {
	rest, err := read(name, vendor)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	const ownerSize = 16
	for {
		var list struct {
			Kind                       [16]byte
			Size, ExtraSize, EntrySize uint32
		}
		n, short := binary.Decode(rest, binary.LittleEndian, &list)
		first := uint64(n) + uint64(list.ExtraSize)
		fits := first <= uint64(list.Size) && uint64(list.Size) <= uint64(len(rest))
		if short != nil || !fits || list.EntrySize <= ownerSize {
			return all, err
		}
		entries := rest[first:list.Size]
		for string(list.Kind[:]) == x509Kind && uint32(len(entries)) >= list.EntrySize {
			all, entries = append(all, entries[ownerSize:list.EntrySize]), entries[list.EntrySize:]
		}
		rest = rest[list.Size:]
	}
}
