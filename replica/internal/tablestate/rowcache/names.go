package rowcache

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// NameRange holds the qualified names from Start, inclusive, to End, exclusive.
type NameRange struct{ Start, End string }

// Contains reports whether a qualified name is in the range.
func (r NameRange) Contains(name []byte) bool { return r.Start <= string(name) && string(name) < r.End }

// IsEmpty reports whether the range has no names.
func (r NameRange) IsEmpty() bool { return r.Start >= r.End }

// Cut divides the range into the names that a scan passes before it reaches name, and the rest.
func (r NameRange) Cut(name string, reverse bool) (passed, rest NameRange) {
	if reverse {
		name = protocol.KeyAfter(name)
	}
	return r.Divide(name, reverse)
}

// Divide returns the names that are less than bound and the others, in the order in which a scan reaches them.
func (r NameRange) Divide(bound string, reverse bool) (first, second NameRange) {
	bound = min(max(bound, r.Start), r.End)
	lower, upper := NameRange{Start: r.Start, End: bound}, NameRange{Start: bound, End: r.End}
	if reverse {
		return upper, lower
	}
	return lower, upper
}

// NamedRecord is a record with its QualifiedName.
type NamedRecord struct {
	Name string
	format.Record
}

// Size returns the length of the name and the value, in bytes.
func (r *NamedRecord) Size() int { return len(r.Name) + len(r.Value) }
