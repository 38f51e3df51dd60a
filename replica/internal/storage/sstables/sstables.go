// Package sstables reads pebble's data files behind pebble's back, to find out which keys they have lost.
//
// Pebble can only say that a read has failed. Suppose that an sstable has three blocks, with the keys a to f, g to m
// and n to z, and that the second has a wrong checksum. Dir.Inspect then reports one Defect with the span
// [f, n). It starts at the last readable key, because a seek to any key after f may load the bad block. All other keys
// of the file remain in use.
//
// The package has no state and changes no sstable. Package salvage decides what to do about a defect. Most of what the
// store assumes about pebble's files is here; ../assumptions_test.go has the list.
package sstables

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Suffix ends the name of each sstable.
const Suffix = ".sst"

// Info describes a live sstable. After an excise, several virtual sstables may share one file.
type Info struct {
	// Number identifies the sstable. Pebble never reuses one.
	Number uint64
	// Path is the file that holds the sstable.
	Path string
	// Level is between 0, for the newest data, and 6.
	Level int
	// Virtual means that the sstable is only a part of its file.
	Virtual bool
	// Span has all keys of the sstable. The caller must not modify it.
	Span kv.Span

	pebble pebble.TableInfo
}

// MayPrecede reports whether a lookup may consult the sstable before the other, or whether they are the same.
func (t Info) MayPrecede(other Info) bool {
	return t.Level < other.Level || t.Level == other.Level && t.pebble.LargestSeqNum >= other.pebble.SmallestSeqNum
}

// Dir is the directory of a store. Its methods may be called concurrently.
type Dir struct {
	// Path names the directory in Options.FS.
	Path string
	// Options are those of the store.
	Options *pebble.Options
	// Levels returns the result of pebble.DB.SSTables, or an error if the store has stopped.
	Levels func() ([][]pebble.SSTableInfo, error)
}

// Join returns the path of a file in the directory.
func (d *Dir) Join(name string) string { return d.Options.FS.PathJoin(d.Path, name) }

// PathOf returns the path of the file that holds an sstable.
func (d *Dir) PathOf(info pebble.SSTableInfo) string {
	return d.Join(info.BackingSSTNum.String() + Suffix)
}

// Sync makes the names in the directory durable.
func (d *Dir) Sync() error {
	dir, err := d.Options.FS.OpenDir(d.Path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// All matches every sstable.
func All(Info) bool { return true }

// List returns the live sstables that match, from the first level to the last. It reads no file.
func (d *Dir) List(match func(Info) bool) ([]Info, error) {
	levels, err := d.Levels()
	var matches []Info
	for level, infos := range levels {
		for _, info := range infos {
			t := Info{
				Number: uint64(info.FileNum), Path: d.PathOf(info), Level: level, Virtual: info.Virtual,
				Span: kv.Span{Start: info.Smallest.UserKey, End: info.Largest.UserKey}, pebble: info.TableInfo,
			}
			if !info.Largest.IsExclusiveSentinel() {
				t.Span.End = kv.Successor(t.Span.End)
			}
			if match(t) {
				matches = append(matches, t)
			}
		}
	}
	return matches, err
}

// Overlapping returns the live sstables that may have keys of the span, in the order of List.
func (d *Dir) Overlapping(span kv.Span) ([]Info, error) {
	return d.List(func(t Info) bool { return t.Span.Overlaps(span) })
}

// Defect is a bad part of a live sstable. Its Span is empty if all keys remain readable, as with a bad filter.
type Defect struct {
	kv.DamageError
	// Extent covers Span. An excise must either cover the extent or not touch it.
	Extent kv.Span
	// SSTableSpan is the span that the sstable had when the defect was found.
	SSTableSpan kv.Span
}

func newDefect(t Info, unreadable, extent kv.Span, cause error) Defect {
	damage := kv.DamageError{Span: unreadable, File: t.Path, Err: cause}
	return Defect{DamageError: damage, Extent: extent, SSTableSpan: t.Span}
}

// IsIn reports whether an sstable has the defect. After an excise, it may have only other parts of the same file.
func (d Defect) IsIn(t Info) bool {
	return t.Path == d.File && (d.Extent.IsEmpty() || t.Span.Overlaps(d.Extent))
}

// Inspect reads a whole sstable and returns its defects. A file that cannot be opened is one defect. The error is one
// for which IsResourceShortage is true.
func (d *Dir) Inspect(t Info) ([]Defect, error) {
	var defects []Defect
	err := d.Read(t, func(reader *Reader) error {
		defects = reader.findDefects()
		return nil
	})
	if err == nil || IsResourceShortage(err) {
		return defects, err
	}
	return []Defect{newDefect(t, t.Span, t.Span, err)}, nil
}
