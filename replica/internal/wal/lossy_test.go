package wal

import (
	"bytes"
	"errors"
	"maps"
	"slices"
)

var errPowerFailure = errors.New("the power failed")

// lossyDirectory is a directory in memory that can lose power during any change.
type lossyDirectory struct {
	files   map[string][]byte
	changes int
	cutAt   int // the number of the change that fails; 0 for none
	// survivors is a bit mask of the sectors of the interrupted write that reach the disk.
	survivors uint64
}

func newLossyDirectory() *lossyDirectory { return &lossyDirectory{files: make(map[string][]byte)} }

// restart returns a copy with the power on.
func (d *lossyDirectory) restart() *lossyDirectory {
	next := newLossyDirectory()
	for name, data := range d.files {
		next.files[name] = bytes.Clone(data)
	}
	return next
}

func (d *lossyDirectory) equal(other *lossyDirectory) bool {
	return maps.EqualFunc(d.files, other.files, bytes.Equal)
}

// change counts a change, and returns the mask of its parts that take effect.
func (d *lossyDirectory) change() (uint64, error) {
	d.changes++
	if d.changes == d.cutAt {
		return d.survivors, errPowerFailure
	}
	return ^uint64(0), nil
}

func (d *lossyDirectory) exists(name string) (bool, error) {
	_, ok := d.files[name]
	return ok, nil
}

func (d *lossyDirectory) create(name string, prefix []byte, size int64) error {
	mask, err := d.change()
	data := make([]byte, size)
	if mask&1 != 0 {
		copy(data, prefix)
	}
	if mask&2 == 0 {
		data = data[:size/2]
	}
	d.files[name] = data
	return err
}

func (d *lossyDirectory) zero(name string, offset, length int64) error {
	clear(d.files[name][offset : offset+length])
	return nil
}

func (d *lossyDirectory) rename(from, to string) error {
	mask, err := d.change()
	if mask&1 != 0 {
		d.files[to] = d.files[from]
		delete(d.files, from)
	}
	return err
}

func (d *lossyDirectory) open(name string) (file, int64, error) {
	data := d.files[name]
	return lossyFile{bytes.NewReader(data), d, data}, int64(len(data)), nil
}

type lossyFile struct {
	*bytes.Reader
	dir  *lossyDirectory
	data []byte
}

func (f lossyFile) writeDurably(sectors []byte, offset int64) error {
	mask, err := f.dir.change()
	for sector := range slices.Chunk(sectors, sectorSize) {
		if err == nil || mask&1 != 0 {
			copy(f.data[offset:offset+sectorSize], sector)
		}
		mask >>= 1
		offset += sectorSize
	}
	return err
}

func (lossyFile) Close() error { return nil }
