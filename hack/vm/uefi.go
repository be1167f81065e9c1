package vm

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf16"

	"github.com/cairn-os/cairn/hack/thirdparty"
)

// ovmfDir holds the firmware of Debian's package ovmf.
const ovmfDir = "/usr/share/OVMF"

// ovmf returns the names of the firmware's code and of its first variables in ovmfDir.
func (f Firmware) ovmf() (code, variables string) {
	if f == SecureBoot {
		return "OVMF_CODE_4M.secboot.fd", "OVMF_VARS_4M.ms.fd"
	}
	return "OVMF_CODE_4M.fd", "OVMF_VARS_4M.fd"
}

// uefi returns the options for OVMF, whose variables are in the folder state.
func (c Config) uefi(state string) ([]string, error) {
	variables, err := OpenVariables(state, c.Firmware)
	if err != nil {
		return nil, err
	}
	code := c.FirmwareCode
	if code == "" {
		name, _ := c.Firmware.ovmf()
		code = filepath.Join(ovmfDir, name)
	}
	args := []string{"-drive", "if=pflash,unit=0,format=raw,readonly=on,file=" + escape(code), "-drive", "if=pflash,unit=1,format=raw,file=" + escape(string(variables))}
	if c.Firmware == SecureBoot { // only the firmware's own code may write the variables
		args = append(args, "-machine", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on")
	}
	return args, nil
}

// NewerFirmware returns a value for Config.FirmwareCode: the OVMF of the Debian release that images are made of. On a build machine
// with that release it is no newer than the usual one.
func NewerFirmware(ctx context.Context, f Firmware) (string, error) {
	tree, err := thirdparty.DebianTree(ctx, "ovmf")
	code, _ := f.ovmf()
	return filepath.Join(tree, ovmfDir, code), err
}

// Variables is the path of the file with a PC's UEFI variables. Change it only while the machine is off.
type Variables string

// OpenVariables returns the variables of the machine whose Config.State is state. A new machine gets those of the factory. UEFI and
// SecureBoot each have their own.
func OpenVariables(state string, f Firmware) (Variables, error) {
	path := filepath.Join(state, string(f)+".vars")
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return Variables(path), err
	}
	_, name := f.ovmf()
	data, err := os.ReadFile(filepath.Join(ovmfDir, name))
	if err != nil {
		return "", fmt.Errorf("no UEFI firmware: %w (install ovmf)", err)
	}
	return Variables(path), os.WriteFile(path, data, 0o600)
}

// GUIDs, in the order of their bytes in memory.
const (
	shimGUID     = "\x50\xab\x5d\x60\x46\xe0\x00\x43\xab\xb6\x3d\xd8\x10\xdd\x8b\x23"
	databaseGUID = "\xcb\xb2\x19\xd7\x3a\x3d\x96\x45\xa3\xbc\xda\xd0\x0e\x67\x65\x6f"
	x509GUID     = "\xa1\x59\xc0\xa5\xe4\x94\xa7\x4a\x87\xb5\xab\x15\x5c\x2b\xf0\x72"
	sha256GUID   = "\x26\x16\xc4\xc1\x4c\x50\x92\x40\xac\xa9\x41\xf9\x36\x93\x43\x28"
)

// Enrol makes shim trust a certificate in DER, as a person does on shim's screen.
func (v Variables) Enrol(certificate []byte) error {
	const beforeBootOnly = 0x03
	return v.extend("MokList", shimGUID, beforeBootOnly, signatureList(x509GUID, certificate))
}

// Revoke adds the digest of a program to dbx, as a firmware's update of its revocation list does.
func (v Variables) Revoke(digest [sha256.Size]byte) error {
	const authenticated = 0x27
	return v.extend("dbx", databaseGUID, authenticated, signatureList(sha256GUID, digest[:]))
}

// signatureList returns an EFI_SIGNATURE_LIST with one entry.
func signatureList(kind string, entry []byte) []byte {
	const headerSize = 28
	size := uint32(len(shimGUID) + len(entry))
	list := []byte(kind)
	for _, field := range []uint32{headerSize + size, 0, size} {
		list = binary.LittleEndian.AppendUint32(list, field)
	}
	return slices.Concat(list, []byte(shimGUID), entry) // any owner will do
}

// variableHeader is EDK II's AUTHENTICATED_VARIABLE_HEADER. The name and the value follow it.
type variableHeader struct {
	Start              uint16
	State, _           uint8
	Attributes         uint32
	Authentication     [28]byte
	NameSize, DataSize uint32
	Vendor             [16]byte
}

// The values of variableHeader's Start and State.
const (
	variableStart   = 0x55aa
	variableValid   = 0x3f
	variableDeleted = 0x3c
)

// extend appends data to a variable. Like the firmware, it marks the old record as deleted and adds a new one after the last.
func (v Variables) extend(name, vendor string, attributes uint32, data []byte) error {
	flash, err := os.ReadFile(string(v))
	if err != nil {
		return err
	}
	const volumeHeaderSizeAt, storeSizeAt, storeHeaderSize, stateAt = 0x30, 16, 28, 2
	store := flash[binary.LittleEndian.Uint16(flash[volumeHeaderSizeAt:]):]
	store = store[:binary.LittleEndian.Uint32(store[storeSizeAt:])]
	wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(name+"\x00"))) // of a fixed size
	added := variableHeader{Start: variableStart, State: variableValid, Attributes: attributes, NameSize: uint32(len(wide)), Vendor: [16]byte([]byte(vendor))}
	rest := store[storeHeaderSize:]
	for {
		var h variableHeader
		n, err := binary.Decode(rest, binary.LittleEndian, &h)
		if err != nil || h.Start != variableStart {
			break
		}
		body := rest[n:][:h.NameSize+h.DataSize]
		if h.State == variableValid && h.Vendor == added.Vendor && bytes.Equal(body[:h.NameSize], wide) {
			added, data = h, slices.Concat(body[h.NameSize:], data)
			rest[stateAt] = variableDeleted
		}
		rest = rest[(n+len(body)+3)&^3:]
	}
	added.DataSize = uint32(len(data))
	record, _ := binary.Append(nil, binary.LittleEndian, added) // of a fixed size
	if record = slices.Concat(record, wide, data); copy(rest, record) < len(record) {
		return fmt.Errorf("%s has no room for the variable %s", v, name)
	}
	return os.WriteFile(string(v), flash, 0o600)
}
