package tablebackup

import (
	"errors"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// Entry is a key with its encoded value.
type Entry struct {
	// Table is not empty.
	Table      string
	Key, Value []byte
	// TTL is that of the key's last write, and Remaining is the time that it had left. Both are 0 without a TTL.
	TTL, Remaining time.Duration
	// Deadline is the wall-clock deadline in Unix nanoseconds, or 0.
	Deadline int64
	// InheritsTTL means that the key has no TTL setting of its own, so its next write takes the table's default.
	InheritsTTL bool
}

// Packer encodes entries. Each is three length-prefixed strings and four unsigned varints, in the order of the fields
// of Entry. The table is empty if it equals the previous one. The zero value has no entries.
type Packer struct {
	packed []byte
	table  string
}

// Add appends a copy of an entry, whose numbers must not be negative.
func (p *Packer) Add(e Entry) {
	changedTable := ""
	if e.Table != p.table {
		changedTable = e.Table
		p.table = e.Table
	}
	if size := len(e.Key) + len(e.Value); size > cap(p.packed)-len(p.packed) {
		p.Grow(size + len(p.packed)) // append would add only a quarter, and copy a page four times over.
	}
	p.packed = protowire.AppendString(p.packed, changedTable)
	p.packed = protowire.AppendBytes(p.packed, e.Key)
	p.packed = protowire.AppendBytes(p.packed, e.Value)
	for _, number := range []int64{int64(e.TTL), int64(e.Remaining), e.Deadline} {
		p.packed = protowire.AppendVarint(p.packed, uint64(number)) //#nosec G115 -- Unpack refuses a negative one
	}
	p.packed = protowire.AppendVarint(p.packed, protowire.EncodeBool(e.InheritsTTL))
}

// Grow makes room for that many further bytes.
func (p *Packer) Grow(size int) { p.packed = slices.Grow(p.packed, size) }

// Bytes returns the encoded entries.
func (p *Packer) Bytes() []byte { return p.packed }

var errMalformedEntry = errors.New("an entry of a table is malformed")

// Unpack calls visit for each entry in the result of a Packer. The keys and values point into packed.
func Unpack(packed []byte, visit func(Entry)) error {
	for u := (unpacker{rest: packed}); len(u.rest) > 0; {
		entry := u.entry()
		if u.isMalformed {
			return errMalformedEntry
		}
		visit(entry)
	}
	return nil
}

// unpacker decodes the result of a Packer. Its results mean nothing once isMalformed is set.
type unpacker struct {
	rest        []byte
	table       string
	isMalformed bool
}

func (u *unpacker) entry() Entry {
	if table := u.bytes(); len(table) > 0 {
		u.table = string(table)
	}
	return Entry{
		Table: u.table, Key: u.bytes(), Value: u.bytes(), TTL: u.duration(), Remaining: u.duration(),
		Deadline: int64(u.duration()), InheritsTTL: u.duration() != 0,
	}
}

func (u *unpacker) bytes() []byte {
	text, size := protowire.ConsumeBytes(u.rest)
	u.skip(size)
	return text
}

func (u *unpacker) uint(limit uint64) uint64 {
	number, size := protowire.ConsumeVarint(u.rest)
	u.skip(size)
	u.isMalformed = u.isMalformed || number > limit
	return number
}

func (u *unpacker) duration() time.Duration {
	return time.Duration(u.uint(math.MaxInt64)) //#nosec G115 -- limited
}

// skip takes the size that a function of protowire has returned, which is negative after an error.
func (u *unpacker) skip(size int) {
	u.isMalformed = u.isMalformed || size < 0
	u.rest = u.rest[max(size, 0):]
}
