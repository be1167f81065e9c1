package damage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
)

// Term and vote are in two files of 32 bytes, which dqlite writes in turn: u64 format, version, term, vote
// (src/raft/uv_metadata.c). The files have no checksum, but only some pairs are possible: dqlite either raises the term and clears
// the vote, or sets the vote of the current term.
const metadataSize = 32

var metadataNames = [2]string{"metadata1", "metadata2"}

type metadata struct{ version, term, vote uint64 }

// absent says that the file is missing, short or all zeros. dqlite takes the first two as never written, and refuses the third.
func (m metadata) absent() bool { return m.version == 0 }

// zeroFilled reports whether a metadata file has its size but no content. dqlite creates these files in place, and a power cut
// can store the size of a new file without its data.
func zeroFilled(data []byte) bool { return len(data) == metadataSize && zeros(data) }

// parseMetadata reads the content of metadata file n (0 or 1). It returns an error for content that dqlite never writes.
func parseMetadata(n int, data []byte) (metadata, error) {
	switch {
	case len(data) < metadataSize, zeroFilled(data):
		return metadata{}, nil
	case len(data) > metadataSize:
		return metadata{}, fmt.Errorf("%d bytes instead of %d", len(data), metadataSize)
	}
	m := metadata{
		version: binary.LittleEndian.Uint64(data[8:]),
		term:    binary.LittleEndian.Uint64(data[16:]),
		vote:    binary.LittleEndian.Uint64(data[24:]),
	}
	if format := binary.LittleEndian.Uint64(data); format != diskFormat {
		return metadata{}, fmt.Errorf("the format is %d instead of %d", format, diskFormat)
	}
	if m.version == 0 {
		return metadata{}, errors.New("the version is 0")
	}
	if want := uint64(1 - n); m.version%2 != want {
		return metadata{}, fmt.Errorf("version %d does not belong in this file", m.version)
	}
	return m, nil
}

// metadata reads both files.
func (in *inspection) metadata() {
	var m [2]metadata
	var unfinished []string
	for n, name := range metadataNames {
		data, err := in.read(name, metadataSize+1)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			m[n], err = parseMetadata(n, data)
		}
		if err != nil {
			in.damaged(name, "%v: the term and the vote of this member are in doubt", err)
			return
		}
		if zeroFilled(data) {
			unfinished = append(unfinished, name)
		}
	}
	newer := m[0]
	if m[1].version > newer.version {
		newer = m[1]
	}
	in.report.Term, in.report.Vote, in.version = newer.term, newer.vote, newer.version
	if file, text := checkMetadata(m, in.hasData); text != "" {
		in.damaged(file, "%s: dqlite would start with an older term and vote, and could vote twice in a term", text)
		return
	}
	for _, name := range unfinished {
		in.add(&Finding{State: Repairable, File: name, Text: "the first write of the file did not finish; dqlite does not start with it"})
	}
}

// checkMetadata returns the file that is wrong and what is wrong with it, or "".
func checkMetadata(m [2]metadata, hasData bool) (file, text string) {
	switch {
	case m[0].absent() && m[1].absent() && hasData:
		return metadataNames[0], "both metadata files are missing, short or zeros beside a log"
	case m[0].absent() && m[1].absent():
		return "", ""
	case m[0].absent():
		return metadataNames[0], "missing, short or zeros, though metadata2 is written after it"
	case m[1].absent() && m[0].version == 1:
		return "", ""
	case m[1].absent():
		return metadataNames[1], fmt.Sprintf("missing, short or zeros, though metadata1 is version %d", m[0].version)
	}
	older, newer, file := m[0], m[1], metadataNames[1]
	if older.version > newer.version {
		older, newer, file = newer, older, metadataNames[0]
	}
	switch {
	case newer.version-older.version != 1:
		return file, fmt.Sprintf("versions %d and %d do not follow each other", older.version, newer.version)
	case newer.term < older.term:
		return file, fmt.Sprintf("term %d of version %d follows term %d", newer.term, newer.version, older.term)
	case newer.term == older.term && newer.vote == 0:
		return file, fmt.Sprintf("version %d takes back the vote of term %d", newer.version, newer.term)
	case newer.term == older.term && older.vote != 0 && older.vote != newer.vote:
		return file, fmt.Sprintf("version %d changes the vote of term %d from %016x to %016x", newer.version, newer.term, older.vote, newer.vote)
	case newer.term > older.term && newer.vote != 0:
		return file, fmt.Sprintf("version %d raises the term to %d and votes at once", newer.version, newer.term)
	}
	return "", ""
}
