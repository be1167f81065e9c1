package efi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
)

// Place says when the firmware tries a boot entry. See the UEFI specification 2.10, section 3.1.
type Place int

// The places.
const (
	Last  Place = iota // at the end of BootOrder, unless the entry is in it already
	First              // at the start of BootOrder
	Next               // First, and in BootNext, which also firmware obeys that keeps an order of its own
)

// registered is this package's own variable. It holds the GUID of the partition that last got an entry.
const registered, ownVendor = "RegisteredPartition", "6d1f3c52-8a47-4be9-9c35-e07b52a4d918"

// number names a boot entry.
type number uint16

func (n number) variable() string { return fmt.Sprintf("Boot%04X", uint16(n)) }

// PreferCurrent makes the firmware come straight to the boot entry that has started this system: at the next start by BootNext,
// and from then on by BootOrder.
func PreferCurrent() error {
	n, _, err := current()
	if err != nil {
		return err
	}
	return n.put(Next, nil)
}

// Current returns the boot entry that has started this system. The error wraps fs.ErrNotExist if the firmware does not tell, or has
// not stored the entry, as for a file that a person chose in its menu.
func Current() (Entry, error) {
	_, e, err := current()
	return e, err
}

func current() (number, Entry, error) {
	numbers, err := readNumbers("BootCurrent")
	if err != nil {
		return 0, Entry{}, err
	}
	if len(numbers) == 0 {
		return 0, Entry{}, fmt.Errorf("read UEFI variable BootCurrent: %w", fs.ErrNotExist)
	}
	data, err := Read(numbers[0].variable())
	return numbers[0], decodeEntry(data), err
}

// RegisterOnce is Register, unless that has succeeded for e's partition on this machine. So an order that the owner has chosen stays,
// and firmware that drops entries does not get a new one at each boot. It reports whether it has called Register.
func (e Entry) RegisterOnce(place Place) (bool, error) {
	if guid, _ := read(registered, ownVendor); string(guid) == e.Partition.GUID { // an unreadable one may still be writable
		return false, nil
	}
	return true, e.Register(place)
}

// Register makes e the only boot entry with its description. If another entry starts the same file, that one takes the place instead:
// some firmware renames entries. Register writes only the variables that must change.
func (e Entry) Register(place Place) error {
	data, err := e.encode()
	if err != nil {
		return err
	}
	all, err := entries()
	if err != nil {
		return err
	}
	order, err := readNumbers("BootOrder")
	if err != nil {
		return err
	}
	n, obsolete := e.choose(all, order)
	for _, old := range obsolete { // first, because the firmware's memory may be full
		if err := Write(old.variable(), nil); err != nil {
			return err
		}
	}
	if !e.startsLike(all[n]) {
		if err := Write(n.variable(), data); err != nil {
			return err
		}
	}
	if err := n.put(place, obsolete); err != nil {
		return err
	}
	return update(registered, ownVendor, []byte(e.Partition.GUID))
}

func (e Entry) startsLike(other Entry) bool {
	return !other.Inactive && e.Partition.GUID == other.Partition.GUID && strings.EqualFold(e.File, other.File)
}

// choose returns the number for e, and those of the other entries with its description.
func (e Entry) choose(all map[number]Entry, order []number) (n number, obsolete []number) {
	var namesakes, alike []number
	for _, n := range slices.Sorted(maps.Keys(all)) {
		if all[n].Description == e.Description {
			namesakes = append(namesakes, n)
		} else if e.startsLike(all[n]) {
			alike = append(alike, n)
		}
	}
	switch {
	case len(namesakes) > 0:
		return namesakes[0], namesakes[1:]
	case len(alike) > 0:
		return alike[0], nil
	}
	for { // BootOrder may name entries that the firmware hides from Linux
		if _, taken := all[n]; !taken && !slices.Contains(order, n) {
			return n, nil
		}
		n++
	}
}

// put gives the entry its place, and takes the obsolete ones out of BootOrder.
func (n number) put(place Place, obsolete []number) error {
	if place == Next {
		if err := writeNumbers("BootNext", []number{n}); err != nil {
			return err
		}
	}
	order, err := readNumbers("BootOrder")
	if err != nil {
		return err
	}
	order = slices.DeleteFunc(order, func(o number) bool { return slices.Contains(obsolete, o) })
	if place != Last {
		order = slices.Insert(slices.DeleteFunc(order, func(o number) bool { return o == n }), 0, n)
	} else if !slices.Contains(order, n) {
		order = append(order, n)
	}
	return writeNumbers("BootOrder", order)
}

// entries returns all boot entries. One that cannot be read is empty, so that its number stays taken.
func entries() (map[number]Entry, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list UEFI variables: %w", err)
	}
	all := map[number]Entry{}
	for _, f := range files {
		name := strings.TrimSuffix(f.Name(), "-"+global)
		n, err := strconv.ParseUint(strings.TrimPrefix(name, "Boot"), 16, 16)
		if err != nil || number(n).variable() != name {
			continue
		}
		if data, err := Read(name); !errors.Is(err, fs.ErrNotExist) {
			all[number(n)] = decodeEntry(data)
		}
	}
	return all, nil
}

// readNumbers returns none for a variable that is not set.
func readNumbers(name string) (numbers []number, err error) {
	data, err := Read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for ; len(data) >= 2; data = data[2:] {
		numbers = append(numbers, number(binary.LittleEndian.Uint16(data)))
	}
	return numbers, err
}

func writeNumbers(name string, numbers []number) error {
	data, _ := binary.Append(nil, binary.LittleEndian, numbers) // of a fixed size
	return Write(name, data)
}
