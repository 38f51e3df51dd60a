package revert

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	"github.com/skshohagmiah/clusterkit/ring"
)

// changeBytes is about what a change needs in a window, besides its key.
const changeBytes = 768

// change is a listed change of one row, without its values. The exported fields are stored.
type change struct {
	_     struct{} `cbor:",toarray"`
	Table string
	Key   []byte
	// Revision, Previous, IsExpiry, NewHash and Transaction are as in undo. OldHash is the counterpart of NewHash.
	Revision, Previous uint64
	IsExpiry           bool
	OldHash, NewHash   string
	Transaction        []tableCount
	// Deadline is that of the old value.
	Deadline int64
	// OldBytes is the size of the old value, and NewBytes is about that of the new one.
	OldBytes, NewBytes int
	// Trail may be nil, and has no Archive.
	Trail *Trail
	// Offset and Size locate the line in the store.
	Offset int64
	Size   int

	// Gap, unless it is 0, says why a revert of the row's next listed change cannot continue with this one.
	Gap Outcome
	// Group identifies the group of a change in a large hash tag, and is otherwise 0.
	Group uint64
	// Outcome is set by a plan.
	Outcome Outcome
}

func newChange(u *undo, trail *Trail, l *line) *change {
	c := &change{
		Table: u.Table, Key: u.Key, Revision: u.Revision, Previous: u.Previous, IsExpiry: u.IsExpiry,
		NewHash: u.NewHash, Transaction: u.Transaction, NewBytes: len(l.New),
	}
	if u.Old != nil {
		c.OldHash, c.OldBytes, c.Deadline = tablebackup.HashValue(u.Old.Value), len(u.Old.Value), u.Old.Deadline
	}
	if trail != nil {
		c.Trail = new(*trail)
		c.Trail.Archive = nil
	}
	return c
}

// merge adds what another line knows of the same change. Two lists differ if only one has the row's previous change,
// or if one is later.
func (c *change) merge(other *change) error {
	if c.OldHash != other.OldHash || c.NewHash != other.NewHash {
		return fmt.Errorf("two lines give key %.100q of table %q different changes with revision %d: "+
			"list all changes from one archive", c.Key, c.Table, c.Revision)
	}
	c.Previous = max(c.Previous, other.Previous)
	if a, b := c.Trail, other.Trail; a == nil {
		c.Trail = b
	} else if b != nil {
		if a.Next = earliest(a.Next, b.Next); a.Through.precedes(b.Through) {
			a.Through = b.Through
		}
	}
	return nil
}

// earliest returns the lower of two revisions, where 0 means none.
func earliest(a, b uint64) uint64 { return cmp.Or(min(a, b), a, b) }

// compareChanges orders changes by revision, table and key.
func compareChanges(a, b *change) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), strings.Compare(a.Table, b.Table),
		strings.Compare(string(a.Key), string(b.Key)))
}

func (c *change) row() rowID { return rowID{table: c.Table, key: string(c.Key)} }

func (c *change) tag() string {
	tag, _ := ring.HashTag(string(c.Key))
	return tag
}

func (c *change) sharesGroup(other *change) bool {
	return c.Group == other.Group && c.tag() == other.tag()
}

// weight is about the memory that the change needs in a window.
func (c *change) weight() int { return changeBytes + 4*len(c.Key) }

// revertedHash returns the RowState.Hash of the row once the change is taken back. That leaves the row absent if the
// old value has no time left.
func (c *change) revertedHash(now time.Time) string {
	if c.hasExpired(now) {
		return ""
	}
	return c.OldHash
}

func (c *change) hasExpired(now time.Time) bool {
	return c.IsExpiry || (c.Deadline != 0 && !now.Before(time.Unix(0, c.Deadline)))
}

// splitTransactions divides changes that have one hash tag and one revision.
func splitTransactions(write []*change, partial bool) (transactions [][]*change) {
	var shared []*change
	for i, c := range write {
		if partial || c.IsExpiry {
			transactions = append(transactions, write[i:i+1])
		} else {
			shared = append(shared, c)
		}
	}
	if len(shared) > 0 {
		transactions = append(transactions, shared)
	}
	return transactions
}
