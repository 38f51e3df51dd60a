package tablebackup

import (
	"errors"
	"math"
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
	p.packed = protowire.AppendString(p.packed, changedTable)
	p.packed = protowire.AppendBytes(p.packed, e.Key)
	p.packed = protowire.AppendBytes(p.packed, e.Value)
	for _, number := range []int64{int64(e.TTL), int64(e.Remaining), e.Deadline} {
		p.packed = protowire.AppendVarint(p.packed, uint64(number)) //#nosec G115 -- Unpack refuses a negative one
	}
	p.packed = protowire.AppendVarint(p.packed, protowire.EncodeBool(e.InheritsTTL))
}

// Bytes returns the encoded entries.
func (p *Packer) Bytes() []byte { return p.packed }

var errMalformedEntry = errors.New("an entry of a table is malformed")

// Unpack calls visit for each entry in the result of a Packer. The keys and values point into packed.
func Unpack(packed []byte, visit func(Entry)) error {
	table := ""
	for len(packed) > 0 {
		var texts [3][]byte
		var numbers [4]int64
		for i := range texts {
			text, size := protowire.ConsumeBytes(packed)
			if size < 0 {
				return errMalformedEntry
			}
			texts[i] = text
			packed = packed[size:]
		}
		for i := range numbers {
			number, size := protowire.ConsumeVarint(packed)
			if size < 0 || number > math.MaxInt64 {
				return errMalformedEntry
			}
			numbers[i] = int64(number)
			packed = packed[size:]
		}
		if len(texts[0]) > 0 {
			table = string(texts[0])
		}
		visit(Entry{
			Table: table, Key: texts[1], Value: texts[2],
			TTL: time.Duration(numbers[0]), Remaining: time.Duration(numbers[1]), Deadline: numbers[2],
			InheritsTTL: numbers[3] != 0,
		})
	}
	return nil
}
