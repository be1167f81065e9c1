package efi

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"
)

// Entry is a boot entry that starts a file on a partition: an EFI_LOAD_OPTION of the UEFI specification 2.10, section 3.1.3.
type Entry struct {
	Description string    // what the firmware's menu shows
	Partition   Partition // zero in an entry for a whole disk, or for the network
	File        string    // with backslashes
	Inactive    bool      // the firmware skips it in BootOrder
}

// Partition is a partition of a GPT. The firmware finds it on any disk by its number and GUID.
type Partition struct {
	Number      uint32
	Start, Size uint64 // in the disk's logical sectors
	GUID        string // lower case
}

// nodeKind is the type and the subtype of a node of a device path. See section 10.3.
type nodeKind [2]byte

var (
	macNode       = nodeKind{3, 11}
	partitionNode = nodeKind{4, 1}
	fileNode      = nodeKind{4, 4}
	endNode       = nodeKind{0x7f, 0xff}
)

const (
	nodeHeaderSize = 4
	active         = 1 // LOAD_OPTION_ACTIVE
	gptAndGUID     = 0x0202
)

// hardDrive is the body of a partitionNode.
type hardDrive struct {
	Number      uint32
	Start, Size uint64
	Signature   [16]byte
	Format      uint16 // of the table, and of Signature
}

func (k nodeKind) encode(body []byte) []byte {
	return append(binary.LittleEndian.AppendUint16(k[:], uint16(nodeHeaderSize+len(body))), body...)
}

// nodes returns the body of each kind of node in a device path, up to its end or to a damaged node.
func nodes(path []byte) map[nodeKind][]byte {
	found := map[nodeKind][]byte{}
	for len(path) >= nodeHeaderSize && nodeKind(path) != endNode {
		size := int(binary.LittleEndian.Uint16(path[2:]))
		if size < nodeHeaderSize || size > len(path) {
			break
		}
		found[nodeKind(path)], path = path[nodeHeaderSize:size], path[size:]
	}
	return found
}

// IsDownload reports whether a device path is that of a program that came by PXE or HTTP. A disk on iSCSI does not count.
func IsDownload(path []byte) bool {
	found := nodes(path)
	_, network := found[macNode]
	_, disk := found[partitionNode]
	return network && !disk
}

func (e Entry) encode() ([]byte, error) {
	guid, err := hex.DecodeString(strings.ReplaceAll(e.Partition.GUID, "-", ""))
	if err != nil || len(guid) != 16 {
		return nil, fmt.Errorf("partition %d has no GUID", e.Partition.Number)
	}
	p := e.Partition
	drive, _ := binary.Append(nil, binary.LittleEndian, hardDrive{p.Number, p.Start, p.Size, swapGUID([16]byte(guid)), gptAndGUID}) // of a fixed size
	path := slices.Concat(partitionNode.encode(drive), fileNode.encode(encodeText(e.File)), endNode.encode(nil))
	header := make([]byte, 4)
	if !e.Inactive {
		header[0] = active
	}
	// Nothing follows the path: shim would take it for the name of the program to start.
	return slices.Concat(binary.LittleEndian.AppendUint16(header, uint16(len(path))), encodeText(e.Description), path), nil
}

// decodeEntry returns what it understands of a variable Boot####.
func decodeEntry(data []byte) (e Entry) {
	const headerSize = 6
	if len(data) < headerSize {
		return e
	}
	description, path := decodeText(data[headerSize:])
	found := nodes(path)
	e.Description, e.Inactive = description, data[0]&active == 0
	e.File, _ = decodeText(found[fileNode])
	var drive hardDrive
	if _, err := binary.Decode(found[partitionNode], binary.LittleEndian, &drive); err == nil && drive.Format == gptAndGUID {
		g := swapGUID(drive.Signature)
		e.Partition = Partition{drive.Number, drive.Start, drive.Size, fmt.Sprintf("%x-%x-%x-%x-%x", g[:4], g[4:6], g[6:8], g[8:10], g[10:])}
	}
	return e
}

// swapGUID converts between the order of a GUID's text and that in memory, where the first three fields are little-endian.
func swapGUID(g [16]byte) [16]byte {
	slices.Reverse(g[:4])
	slices.Reverse(g[4:6])
	slices.Reverse(g[6:8])
	return g
}

func encodeText(text string) []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text+"\x00"))) // of a fixed size
	return data
}

// decodeText returns the UTF-16 text before the first zero, and what follows that.
func decodeText(data []byte) (text string, rest []byte) {
	var units []uint16
	for ; len(data) >= 2 && !bytes.HasPrefix(data, []byte{0, 0}); data = data[2:] {
		units = append(units, binary.LittleEndian.Uint16(data))
	}
	return string(utf16.Decode(units)), data[min(2, len(data)):]
}
