package format

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Record is the stored state of a key. The zero Record means that the key does not exist.
type Record struct {
	// Revision is that of the last write.
	Revision uint64
	// TTL is that of the last write. It and Deadline are 0 if the record does not expire.
	Deadline Deadline
	TTL      time.Duration
	// inheritsTTL is as in protocol.Record. The encoding then has the bitwise complement of TTL, which is negative.
	inheritsTTL bool
	Value       []byte
}

// Exists reports whether the record belongs to a key that exists.
func (r Record) Exists() bool { return r.Revision != 0 }

// IsOverdue reports whether the record has a deadline, and its clock has reached it.
func (r Record) IsOverdue(now Clocks) bool {
	return r.Deadline != 0 && r.Deadline.Time() <= now[r.Deadline.Clock()]
}

// AppendHeader appends the encoding of the record without its value, which follows the header.
func (r Record) AppendHeader(b []byte) []byte {
	b = wire.AppendUint(b, r.Revision)
	b = wire.AppendDuration(b, time.Duration(r.Deadline)) //#nosec G115 -- a wall-clock deadline becomes negative
	if r.inheritsTTL {
		return wire.AppendDuration(b, ^r.TTL)
	}
	return wire.AppendDuration(b, r.TTL)
}

// DecodeRecord returns a record whose value points into b. The error is wire.ErrMalformed.
func DecodeRecord(b []byte) (Record, error) {
	d := wire.NewDecoder(b)
	//#nosec G115 -- see AppendHeader
	r := Record{Revision: d.Uint(), Deadline: Deadline(d.Duration()), TTL: d.Duration(), Value: d.Rest()}
	if r.TTL < 0 {
		r.TTL = ^r.TTL
		r.inheritsTTL = true
	}
	return r, d.Finish()
}

// Export returns the record as a response shows it at the given time.
func (r Record) Export(now Clocks) protocol.Record {
	exported := protocol.Record{
		Exists: r.Exists(), Value: r.Value, Revision: r.Revision, TTL: r.TTL, InheritsTTL: r.inheritsTTL,
	}
	if r.Deadline != 0 {
		// A wall clock that was set back can leave more time than a Mutation accepts.
		exported.Remaining = min(max(r.Deadline.Time()-now[r.Deadline.Clock()], 1), protocol.MaxTTL)
	}
	if r.Deadline.Clock() == WallClock {
		exported.Deadline = int64(r.Deadline.Time())
	}
	return exported
}
