package rowcache

import "github.com/skshohagmiah/clusterkit/replica/internal/format"

// NameRange holds the qualified names from Start, inclusive, to End, exclusive.
type NameRange struct{ Start, End string }

// Contains reports whether a qualified name is in the range.
func (r NameRange) Contains(name []byte) bool { return r.Start <= string(name) && string(name) < r.End }

// NamedRecord is a record with its QualifiedName.
type NamedRecord struct {
	Name string
	format.Record
}

// Size returns the length of the name and the value, in bytes.
func (r *NamedRecord) Size() int { return len(r.Name) + len(r.Value) }
