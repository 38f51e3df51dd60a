package rawtable

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// WriteOptions change one write. Invalid settings make the write fail. The zero value selects the defaults.
type WriteOptions struct {
	// RevisionOut, if set, receives the revision of a successful write.
	RevisionOut *uint64
	// RequestHash identifies the HTTP request that the call serves, or is 0.
	RequestHash uint64
	// Codec hashes the value of a Set, or the argument of a method. Such a call needs it for an idempotency key.
	Codec interface{ Digest(encoded []byte) uint64 }
	// Clarifier, if set, rewrites a command or a method's argument after Codec has hashed it.
	Clarifier *codec.Clarifier
	// FreesSpace is as in protocol.LogChange.
	FreesSpace bool
	// Err is the error of an invalid setting.
	Err error

	// ttl is as in protocol.Mutation.
	ttl            time.Duration
	condition      protocol.Condition
	revision       uint64
	idempotencyKey string
}

// SetCondition adds a condition to those that are set. The revision is as in protocol.Mutation.
func (o *WriteOptions) SetCondition(condition protocol.Condition, revision uint64) {
	switch {
	case o.condition == protocol.Always, implies(condition, revision, o.condition, o.revision):
		o.condition = condition
		o.revision = revision
	case !implies(o.condition, o.revision, condition, revision):
		o.Err = errors.Join(o.Err, fmt.Errorf("%w: two conditions contradict each other: pass only one",
			tableerr.ErrInvalid))
	}
}

// implies reports whether every key that meets the condition a also meets b. Neither may be protocol.Always.
// If neither of two conditions implies the other, no key meets both.
func implies(a protocol.Condition, revisionOfA uint64, b protocol.Condition, revisionOfB uint64) bool {
	if b == protocol.IfExists {
		return a == protocol.IfExists || revisionOfA != 0
	}
	return a != protocol.IfExists && revisionOfA == revisionOfB
}

// SetTTL gives the key its own TTL, where 0 means none.
func (o *WriteOptions) SetTTL(ttl time.Duration) {
	setting, err := TTLSetting(ttl)
	o.ttl = setting
	o.Err = errors.Join(o.Err, err)
}

// KeepTTL makes the write keep the TTL setting of the record that it replaces.
func (o *WriteOptions) KeepTTL(record *protocol.Record) { o.ttl = record.TTLSetting() }

// TTLSetting converts a TTL of the API, where 0 means none, to one of the protocol.
func TTLSetting(ttl time.Duration) (time.Duration, error) {
	if ttl < 0 || ttl > protocol.MaxTTL {
		return 0, fmt.Errorf("%w: the TTL is %v: use 0 to 100 years", tableerr.ErrInvalid, ttl)
	}
	return cmp.Or(ttl, protocol.NoTTL), nil
}

// SetIdempotencyKey makes the write take effect once, however often the application repeats it.
func (o *WriteOptions) SetIdempotencyKey(key string) {
	o.idempotencyKey = key
	if key == "" || len(key) > protocol.MaxIdempotencyKeyBytes {
		o.Err = errors.Join(o.Err, fmt.Errorf("%w: the idempotency key has %d bytes: use 1 to %d",
			tableerr.ErrInvalid, len(key), protocol.MaxIdempotencyKeyBytes))
	}
	if strings.HasPrefix(key, protocol.ResultKeyPrefix) {
		o.Err = errors.Join(o.Err, fmt.Errorf("%w: the idempotency key has the reserved prefix %q: use another key",
			tableerr.ErrInvalid, protocol.ResultKeyPrefix))
	}
}

func (o *WriteOptions) setRevision(revision uint64) {
	if o.RevisionOut != nil {
		*o.RevisionOut = revision
	}
}

// fingerprint hashes what a call asks for. It returns 0 if the call has no idempotency key.
func (o *WriteOptions) fingerprint(kind string, argument []byte) uint64 {
	if o.idempotencyKey == "" {
		return 0
	}
	b := binary.AppendVarint(append([]byte(kind), 0, byte(o.condition)), int64(o.ttl))
	b = binary.AppendUvarint(b, o.revision)
	b = binary.AppendUvarint(b, o.RequestHash)
	// A repetition has an equal argument, but a codec may encode it differently each time.
	digest := xxhash.Sum64
	if o.Codec != nil {
		digest = o.Codec.Digest
	}
	return xxhash.Sum64(binary.AppendUvarint(b, digest(argument)))
}

// roundFingerprint is fingerprint for a call in a round. Its own revision is remembered only if it asks for it.
func (o *WriteOptions) roundFingerprint(kind string, argument []byte) uint64 {
	if o.RevisionOut != nil {
		kind = "revision of " + kind
	}
	return o.fingerprint(kind, argument)
}

// ScanOptions are the options of a scan. The zero value selects all records of a prefix, in ascending order.
type ScanOptions struct {
	// After, unless it is empty, is the key after which the scan begins, in the order of the scan.
	After string
	// Limit and Reverse are as in protocol.Range.
	Limit   int
	Reverse bool
}

// Range returns the range that the options select from a prefix, without a table. The error is ErrInvalid if no scan of
// the prefix can have returned After, or ErrTooLarge.
func (o ScanOptions) Range(prefix string) (protocol.Range, error) {
	keys := protocol.Range{Prefix: prefix, Reverse: o.Reverse, Limit: o.Limit}
	if o.After == "" {
		return keys, nil
	}
	if !strings.HasPrefix(o.After, prefix) {
		return keys, fmt.Errorf("%w: the scan is to begin after the key %.100q, which lacks its prefix %.100q: "+
			"pass the whole last key of the previous page", tableerr.ErrInvalid, o.After, prefix)
	}
	keys.Start = keys.StartAfter(o.After)
	return keys, tableerr.CheckKey(o.After)
}
