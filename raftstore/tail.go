package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/hashicorp/raft"
)

// Checksums of single entries do not tell that the last ones are missing, and
// nothing else in the log would: raft would take the shorter log for all there
// ever was, although others count on what this node has acknowledged. So every
// write of entries also writes, in the same transaction, a row behind all
// entries that says which is the last one.
//
// Entries behind that one are left over from a truncation that was interrupted:
// the row is written first.

// tailIndex is the key of the row; no log gets that far.
const tailIndex = math.MaxUint64

// The stable store holds what raft keeps there, and three values of its own.
// verify refuses a log with any other key: a name that is no longer the one
// that was written is a vote forgotten.
var (
	// keyUUID binds the log file to the identity beside it.
	keyUUID = []byte("clusterkit.uuid")
	// keyForm is there once the tail is.
	keyForm = []byte("clusterkit.form")
	// keySnapshot is the index of the newest snapshot that was completed.
	keySnapshot = []byte("clusterkit.snapshot")

	// keyTerm, keyVoteTerm and keyVotedFor are raft's.
	keyTerm     = []byte("CurrentTerm")
	keyVoteTerm = []byte("LastVoteTerm")
	keyVotedFor = []byte("LastVoteCand")
)

// form is the value of keyForm.
const form = 2

var errLostTail = errors.New("the row that says where the log ends is missing")

// tailRow returns the row for a log that ends with last.
func tailRow(last uint64) *raft.Log {
	return seal(&raft.Log{Index: tailIndex, Type: raft.LogNoop, Data: binary.BigEndian.AppendUint64(nil, last)})
}

// first returns the first entry's index, or 0.
func (d *disk) first() (uint64, error) {
	index, err := d.below.FirstIndex()
	if index == tailIndex {
		index = 0
	}
	return index, err
}

// adopt reads where the log ends, or begins one, unless it may only be read. It is
// called before any other method.
func (d *disk) adopt(readOnly bool) error {
	return contained(func() error {
		is, err := d.number(keyForm)
		if failed(err) {
			return fmt.Errorf("%s: %w", keyForm, err)
		}
		begun := err == nil
		if begun && is != form {
			return fmt.Errorf("the log has form %d, this version knows %d: upgrade this node", is, form)
		}
		last, err := d.readTail(begun)
		switch {
		case err != nil:
			return err
		case !begun && last != 0:
			return fmt.Errorf("%s is missing", keyForm)
		}
		d.tail.Store(last)
		switch {
		case readOnly:
			return nil
		case begun:
			return d.finishTruncation(last)
		}
		if err := d.writeTail(0); err != nil {
			return err
		}
		return d.SetUint64(keyForm, form)
	})
}

// readTail returns the last entry. Only a log that is empty and was never begun may lack the row.
func (d *disk) readTail(begun bool) (uint64, error) {
	switch last, err := d.below.LastIndex(); {
	case err != nil || last == 0 && !begun:
		return 0, err
	case last != tailIndex:
		return 0, errLostTail
	}
	var l raft.Log
	if err := d.entry(tailIndex, &l); err != nil {
		return 0, fmt.Errorf("the row that says where the log ends: %w", err)
	}
	if len(l.Data) != 8 {
		return 0, errLostTail
	}
	return binary.BigEndian.Uint64(l.Data), nil
}

// writeTail writes entries, if there are any, with the row that says that the log ends with last.
func (d *disk) writeTail(last uint64, sealed ...*raft.Log) error {
	if err := d.below.StoreLogs(append(sealed, tailRow(last))); err != nil {
		return err
	}
	d.tail.Store(last)
	return nil
}

// finishTruncation removes what stands behind the last entry.
func (d *disk) finishTruncation(last uint64) error {
	if err := d.below.GetLog(last+1, new(raft.Log)); errors.Is(err, raft.ErrLogNotFound) {
		return nil
	}
	return d.below.DeleteRange(last+1, tailIndex-1)
}

// truncateTail notes, before entries from first on are deleted, that the log ends
// with the one before.
func (d *disk) truncateTail(first uint64) error {
	begin, err := d.first()
	if err != nil {
		return err
	}
	last := first - 1
	// There may be a gap before first, which a snapshot has filled.
	for ; last >= begin && last > 0; last-- {
		if err := d.below.GetLog(last, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			break // what it holds is not asked here
		}
	}
	if last < begin {
		last = 0
	}
	return d.writeTail(last)
}

// verifyLog verifies that every entry after index is there, undamaged, up to the
// end of the log (those before may be missing, but not be damaged), and so are
// the term and the vote.
func (d *disk) verifyLog(index uint64) error {
	return contained(func() error {
		begin, err := d.first()
		if err != nil || begin == 0 && index == 0 {
			return err
		}
		if begin == 0 {
			begin = index + 1
		}
		term := uint64(0)
		for i := begin; i <= d.tail.Load(); i++ {
			var l raft.Log
			err := d.entry(i, &l)
			if errors.Is(err, raft.ErrLogNotFound) && i <= index {
				continue
			}
			if err != nil {
				return fmt.Errorf("entry %d of a log that ends with %d: %w", i, d.tail.Load(), err)
			}
			term = l.Term
		}
		if begin > index+1 {
			return fmt.Errorf("the log begins with entry %d, and there is no sound snapshot that ends with %d "+
				"or later", begin, begin-1)
		}
		current, err := d.number(keyTerm)
		if err != nil {
			return fmt.Errorf("%s: %w", keyTerm, err)
		}
		for _, key := range [][]byte{keyVoteTerm, keyVotedFor} {
			if _, err := d.value(key); failed(err) {
				return fmt.Errorf("%s: %w", key, err)
			}
		}
		if current < term {
			return fmt.Errorf("%s is %d, although the last entry is of term %d", keyTerm, current, term)
		}
		return nil
	})
}
