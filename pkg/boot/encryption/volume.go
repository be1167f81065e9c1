package encryption

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/luks"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// Dir is the folder of the State on a running machine. A factory reset keeps it.
const Dir = layout.StateDir + "/encryption"

const stateFile = "state.json"

// ErrWrongKey says that a recovery key is not that of this partition.
var ErrWrongKey = errors.New("the recovery key is not that of this disk")

// Volume is a data partition that is encrypted, or is about to be.
type Volume struct {
	Device  string         // the partition's path
	System  bootloader.Dir // the CAIRN_SYS of its disk
	Dir     string         // like the constant Dir, wherever the partition is mounted; only the methods for the State need it
	Tools   luks.Tools
	OpenTPM func() (*tpm.TPM, error)
}

// NewVolume returns the volume on the partition at device, for the machine that has started from its disk.
func NewVolume(device string, tools luks.Tools) Volume {
	return Volume{
		Device: device, System: bootloader.Dir{Path: layout.SystemMount}, Dir: Dir, Tools: tools,
		OpenTPM: func() (*tpm.TPM, error) { return tpm.Open(tpm.Path) },
	}
}

// Own returns the volume of the running machine, for any process but init.
func Own() (Volume, error) {
	disk, err := blockdev.DiskUnder("/")
	if err != nil {
		return Volume{}, err
	}
	devices, err := blockdev.List()
	if err != nil {
		return Volume{}, err
	}
	data, err := blockdev.ByName(devices, disk, partition.Data)
	return NewVolume(data.Path(), luks.Exec), err
}

// Header is a LUKS2 header.
type Header struct {
	Token Token // the zero value if the header has none that can be read
	raw   []byte
	whole bool // both copies of its metadata are intact
}

func parseHeader(raw []byte, err error) *Header {
	if err != nil || len(raw) != luks.HeaderSize {
		return nil
	}
	found, err := luks.ReadHeader(bytes.NewReader(raw))
	if err != nil {
		return nil
	}
	h := &Header{raw: raw, whole: !found.Degraded}
	if json.Unmarshal(found.Token, &h.Token) != nil {
		h.Token = Token{}
	}
	return h
}

// readStart returns as much of a file as a header has.
func readStart(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data := make([]byte, luks.HeaderSize)
	n, err := io.ReadFull(f, data)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return data[:n], err
}

func (v Volume) readSystem(name string) ([]byte, error) {
	return readStart(filepath.Join(v.System.Path, name))
}

// Headers returns the intact ones of the partition's header and its copy on CAIRN_SYS, in this order.
func (v Volume) Headers() (intact []*Header) {
	for _, h := range []*Header{parseHeader(readStart(v.Device)), parseHeader(v.readSystem(bootloader.HeaderCopy))} {
		if h != nil {
			intact = append(intact, h)
		}
	}
	return intact
}

// Recover returns the volume key for a recovery key. The error wraps ErrWrongKey if no header takes it.
func (v Volume) Recover(ctx context.Context, recoveryKey string) (key []byte, err error) {
	err = luks.ErrNoHeader
	for _, h := range v.Headers() {
		if key, err = v.Tools.VolumeKey(ctx, h.raw, recoveryKey); err == nil {
			return key, nil
		}
	}
	return nil, fmt.Errorf("%w: %w", ErrWrongKey, err)
}

// Load returns the State in a folder such as Dir.
func Load(dir string) (s State, err error) {
	data, err := os.ReadFile(filepath.Join(dir, stateFile))
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		return State{}, fmt.Errorf("read the keys of the data partition: %w", err)
	}
	return s, nil
}

// Create keeps the first State, and writes the header. All else on the partition must be flushed: the header says that it is complete.
func (v Volume) Create(ctx context.Context, s State) error {
	if err := os.MkdirAll(v.Dir, 0o700); err != nil {
		return err
	}
	return v.commit(ctx, s)
}

// Update has change edit the State. Then it seals what is missing, keeps the State, and brings the header and its copy up to date.
// It writes nothing that is right already. After a power cut the header has the old token or the new one, and the next Update
// does the rest. So a caller may rely on the change only when Update has returned nil.
func (v Volume) Update(ctx context.Context, change func(*State) error) error {
	return v.locked(func() error {
		s, err := Load(v.Dir)
		if err != nil {
			return err
		}
		if err := change(&s); err != nil {
			return err
		}
		return v.commit(ctx, s)
	})
}

func (v Volume) locked(do func() error) error {
	l := flock.New(v.Dir, flock.SetFlag(os.O_RDONLY))
	if err := l.Lock(); err != nil {
		return fmt.Errorf("lock %s: %w", v.Dir, err)
	}
	defer l.Close()
	return do()
}

func (v Volume) commit(ctx context.Context, s State) error {
	if s.TPM != nil {
		if err := s.TPM.seal(s.Key, v.OpenTPM); err != nil {
			return err
		}
	}
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	path := filepath.Join(v.Dir, stateFile)
	if old, _ := os.ReadFile(path); !bytes.Equal(old, data) { // there is none at first
		if err := atomicfile.Write(path, data, 0o600); err != nil {
			return err
		}
	}
	header, err := v.writeHeader(ctx, s)
	if err != nil {
		return fmt.Errorf("write the header of %s: %w", partition.Data, err)
	}
	return v.put(bootloader.HeaderCopy, header)
}

// writeHeader gives the partition an intact header with the token of s, and returns it. Before each change it checks that the
// recovery key still works. If it does not, or the header is lost, it makes a new header.
func (v Volume) writeHeader(ctx context.Context, s State) ([]byte, error) {
	token := s.token().encode()
	isCurrent := func(h *Header) bool { return h != nil && h.whole && bytes.Equal(h.Token.encode(), token) }
	h := parseHeader(readStart(v.Device))
	if isCurrent(h) && v.isCopied(h) {
		return h.raw, nil
	}
	var err error
	if h != nil && v.recoveryWorks(ctx, h, s) {
		if !isCurrent(h) {
			err = v.Tools.SetToken(ctx, v.Device, token)
		}
	} else {
		var fresh []byte
		if fresh, err = v.Tools.NewHeader(ctx, luks.Spec{Label: partition.Data, Key: s.Key, Passphrase: s.RecoveryKey, Token: token}); err == nil {
			err = luks.WriteHeader(v.Device, fresh)
		}
	}
	if err != nil {
		return nil, err
	}
	if h = parseHeader(readStart(v.Device)); !isCurrent(h) {
		return nil, errors.New("the disk does not keep what was written")
	}
	return h.raw, nil
}

// isCopied reports whether the copy on CAIRN_SYS equals h. A worn sector in either shows here.
func (v Volume) isCopied(h *Header) bool {
	copied, _ := v.readSystem(bootloader.HeaderCopy) // what cannot be read differs
	return bytes.Equal(copied, h.raw)
}

func (v Volume) recoveryWorks(ctx context.Context, h *Header, s State) bool {
	key, err := v.Tools.VolumeKey(ctx, h.raw, s.RecoveryKey)
	return err == nil && bytes.Equal(key, s.Key)
}

// EraseCopy overwrites the header's copy on CAIRN_SYS with zeros.
func (v Volume) EraseCopy() error { return v.put(bootloader.HeaderCopy, make([]byte, luks.HeaderSize)) }

// EraseHeaders overwrites the header's copy, and then the start of the partition. Nothing unlocks the partition afterwards.
func (v Volume) EraseHeaders() error {
	if err := v.EraseCopy(); err != nil {
		return err
	}
	return luks.EraseHeader(v.Device)
}

// Retire destroys the keys of a mounted partition. It stays readable until the machine stops.
func (v Volume) Retire() error {
	return v.locked(func() error {
		if err := v.EraseHeaders(); err != nil {
			return err
		}
		// Without the State no Update can bring the header back.
		return errors.Join(atomicfile.Remove(filepath.Join(v.Dir, stateFile)), v.WriteMark(Mark{Stage: Retired}))
	})
}
