package protocol

import (
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	// ConflictsBeforePriority is the number of conflicts after which an update or a transaction asks for priority.
	// Priority delays other writers, so a single conflict does not justify it.
	ConflictsBeforePriority = 2
	// MaxPriorityDuration is the maximum of Priority.Duration.
	MaxPriorityDuration = 4 * time.Second
	// priorityMargin is the part of a Priority.Duration that allows for the network.
	priorityMargin = 250 * time.Millisecond
)

// Priority makes the lock of an OpGetForUpdate delay other writes. The zero value asks for no priority.
// The primary may grant less than the request asks for, and does not report that.
type Priority struct {
	// Claims are the keys and ranges whose writers wait. They have the hash tag of the lock, and Index is unused.
	Claims []Read
	// Duration limits how long the writers wait, from the grant. If it is 0, the request adds its claims to the
	// priority that Request.LockID already has.
	Duration time.Duration
	// MaxWait, unless it is 0, is the time after which the request stops waiting for earlier claims, and continues
	// without priority.
	MaxWait time.Duration
}

// PriorityDuration returns the Priority.Duration for a function that has had conflicts, and whose last run took
// elapsed. The result is 0 if the function should not ask for priority. That includes a function that cannot finish
// within MaxPriorityDuration, because it would delay other writers in vain.
func PriorityDuration(conflicts int, elapsed time.Duration) time.Duration {
	if conflicts < ConflictsBeforePriority || elapsed >= MaxPriorityDuration {
		return 0
	}
	return min(2*elapsed+priorityMargin, MaxPriorityDuration)
}

func (p *Priority) appendTo(b []byte) []byte {
	b = wire.AppendDuration(b, p.Duration)
	b = wire.AppendDuration(b, p.MaxWait)
	return appendList(b, p.Claims, (*Read).appendTo)
}

func (p *Priority) decode(d *wire.Decoder) {
	p.Duration = d.Duration()
	p.MaxWait = d.Duration()
	p.Claims = makeItems[Read](d)
	for i := range p.Claims {
		p.Claims[i].decode(d)
	}
}

func (r *Request) validateGetForUpdate() *Error {
	p := &r.Priority
	if err := firstError(
		r.requireOneKey(),
		checkLimit("the number of claims", len(p.Claims), MaxItems),
		validateReads(p.Claims),
	); err != nil {
		return err
	}
	if p.Duration < 0 || p.Duration > MaxPriorityDuration || p.MaxWait < 0 || p.MaxWait > MaxTTL {
		return invalid("a duration of the priority is negative or too long")
	}
	if p.Duration > 0 && r.LockID == 0 {
		return invalid("a request for priority needs a lock ID")
	}
	lockTag, _ := HashTag(r.Keys[0].Name)
	for _, claim := range p.Claims {
		if tag, tagged := HashTag(claim.Key.Name); tag != lockTag || (claim.IsRange && !tagged) {
			return invalid("a claim does not have the hash tag of its lock")
		}
	}
	return nil
}

// Size returns about the memory of a decoded read in bytes.
func (r *Read) Size() int {
	return itemOverhead + len(r.Key.Table) + len(r.Key.Name) + len(r.Start) + len(r.End)
}

// first returns the lowest key that a key or a range can have.
func (r *Read) first() Key {
	if !r.IsRange {
		return r.Key
	}
	return Key{Table: r.Key.Table, Name: max(r.Key.Name, r.Start)}
}

// RangeHas reports whether a key is in the range r.
func (r *Read) RangeHas(key Key) bool {
	inBounds := r.Start <= key.Name && (r.End == "" || key.Name < r.End)
	return key.Table == r.Key.Table && inBounds && strings.HasPrefix(key.Name, r.Key.Name)
}

// rangeCovers reports whether the prefix and the bounds of the range r include those of another read.
func (r *Read) rangeCovers(other *Read) bool {
	if !other.IsRange {
		return r.RangeHas(other.Key)
	}
	coversPrefix := other.Key.Table == r.Key.Table && strings.HasPrefix(other.Key.Name, r.Key.Name)
	coversEnd := r.End == "" || (other.End != "" && other.End <= r.End)
	return coversPrefix && coversEnd && r.Start <= other.first().Name
}

// ClaimSet is a set of keys and ranges, each with the log index at which it was added. The zero value is empty.
// It is not safe for concurrent use.
type ClaimSet struct {
	keys   map[Key]uint64
	ranges []Read
}

// Add adds a claim at a log index, which must not decrease. It reports false if the set covers the claim already.
func (s *ClaimSet) Add(claim Read, index uint64) bool {
	if _, covered := s.Covers(claim); covered {
		return false
	}
	if claim.IsRange {
		claim.Index = index
		s.ranges = append(s.ranges, claim)
		return true
	}
	if s.keys == nil {
		s.keys = make(map[Key]uint64)
	}
	s.keys[claim.Key] = index
	return true
}

// Covers reports whether one claim includes all of a read, and returns the index of the earliest such claim.
func (s *ClaimSet) Covers(read Read) (index uint64, covered bool) {
	if index, found := s.keys[read.Key]; found && !read.IsRange {
		return index, true
	}
	for i := range s.ranges {
		if s.ranges[i].rangeCovers(&read) {
			return s.ranges[i].Index, true
		}
	}
	return 0, false
}

// Has reports whether a claim includes the key.
func (s *ClaimSet) Has(key Key) bool {
	_, covered := s.Covers(Read{Key: key})
	return covered
}

// Overlaps reports whether a key is in both sets.
func (s *ClaimSet) Overlaps(other *ClaimSet) bool {
	return s.hasStartIn(other) || other.hasStartIn(s)
}

// hasStartIn reports whether the lowest key of a claim is in the other set. Every claim is an interval, and two
// intervals overlap exactly if one starts in the other.
func (s *ClaimSet) hasStartIn(other *ClaimSet) bool {
	for key := range s.keys {
		if other.Has(key) {
			return true
		}
	}
	return slices.ContainsFunc(s.ranges, func(r Read) bool { return r.RangeHas(r.first()) && other.Has(r.first()) })
}
