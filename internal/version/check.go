package version

import (
	"errors"
	"fmt"
)

// ErrIncompatible means that a peer, a file or a message has a version that this release does not support.
// Retrying does not help.
var ErrIncompatible = errors.New("incompatible version")

// Only returns the range that contains only v.
func Only(v int) Range { return Range{Min: v, Max: v} }

// Check returns nil if the range contains found. Otherwise it returns ErrIncompatible with the text of Refusal.
func (r Range) Check(subject string, found int) error {
	if r.Contains(found) {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrIncompatible, r.Refusal(subject, found))
}

// Mismatch returns ErrIncompatible for a peer that supports other versions of a protocol. The text has both ranges,
// and says which side to upgrade. The protocol has a name such as "the stream protocol".
func (r Range) Mismatch(protocol string, peer Range) error {
	advice := "upgrade this program to a newer release of ClusterKit"
	if peer.Max < r.Max {
		advice = "upgrade the peer, or use an older release of ClusterKit in this program"
	}
	return fmt.Errorf("%w: the peer supports version %v of %s, but ClusterKit %s supports %v; %s",
		ErrIncompatible, peer, protocol, Release, r, advice)
}

// EncodedBytes is the length of a range in a handshake.
const EncodedBytes = 2

// Append appends the form of the range in a handshake: one byte for Min, and one for Max.
func (r Range) Append(b []byte) []byte {
	return append(b, byte(r.Min), byte(r.Max)) //#nosec G115 -- no protocol has a version above 255
}

// DecodeRange is the inverse of Range.Append.
func DecodeRange(b [EncodedBytes]byte) Range { return Range{Min: int(b[0]), Max: int(b[1])} }
