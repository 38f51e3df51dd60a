package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// writeOptions change one write. Invalid settings make the write fail. The zero value selects the defaults.
type writeOptions struct {
	// ttl is as in protocol.Mutation.
	ttl            time.Duration
	condition      protocol.Condition
	revision       uint64
	idempotencyKey string
	// revisionOut, if set, receives the revision of a successful write.
	revisionOut *uint64
	// requestHash identifies the HTTP request that the call serves, or is 0.
	requestHash uint64
	err         error
}

func (o *writeOptions) setRevision(revision uint64) {
	if o.revisionOut != nil {
		*o.revisionOut = revision
	}
}

// ttlSetting converts a TTL of the API, where 0 means none, to one of the protocol.
func ttlSetting(ttl time.Duration) (time.Duration, error) {
	if ttl < 0 || ttl > protocol.MaxTTL {
		return 0, fmt.Errorf("%w: the TTL is %v: use 0 to 100 years", ErrInvalid, ttl)
	}
	return cmp.Or(ttl, protocol.NoTTL), nil
}

// setCondition requires that the key has the revision, where 0 means absent.
func (o *writeOptions) setCondition(condition protocol.Condition, revision uint64) {
	if o.condition != protocol.Always && o.revision != revision {
		o.err = errors.Join(o.err, fmt.Errorf("%w: two conditions contradict each other: pass only one", ErrInvalid))
	}
	o.condition = condition
	o.revision = revision
}

// SetTTL gives the key its own TTL, where 0 means none.
func (o *writeOptions) SetTTL(ttl time.Duration) {
	setting, err := ttlSetting(ttl)
	o.ttl = setting
	o.err = errors.Join(o.err, err)
}

// SetIdempotencyKey makes the write take effect once, however often the application repeats it.
func (o *writeOptions) SetIdempotencyKey(key string) {
	o.idempotencyKey = key
	if key == "" || len(key) > protocol.MaxIdempotencyKeyBytes {
		o.err = errors.Join(o.err, fmt.Errorf("%w: the idempotency key has %d bytes: use 1 to %d",
			ErrInvalid, len(key), protocol.MaxIdempotencyKeyBytes))
	}
}

// checkCondition evaluates IfAbsent and IfRevision within a round.
func (o *writeOptions) checkCondition(state *combiner.State) error {
	wantsAbsent := o.condition == protocol.IfAbsent || (o.condition == protocol.IfRevision && o.revision == 0)
	switch {
	case wantsAbsent && state.Exists:
		return fmt.Errorf("%w: the key exists", ErrConditionFailed)
	case o.condition == protocol.IfRevision && state.Revision != o.revision:
		return fmt.Errorf("%w: the key does not have revision %d", ErrConditionFailed, o.revision)
	}
	return nil
}

// fingerprint hashes what a call asks for. It returns 0 if the call has no idempotency key.
func (o *writeOptions) fingerprint(kind string, argument []byte) uint64 {
	if o.idempotencyKey == "" {
		return 0
	}
	b := binary.AppendVarint(append([]byte(kind), 0, byte(o.condition)), int64(o.ttl))
	b = binary.AppendUvarint(b, o.revision)
	b = binary.AppendUvarint(b, o.requestHash)
	return xxhash.Sum64(binary.AppendUvarint(b, xxhash.Sum64(argument)))
}

// roundFingerprint is fingerprint for a call in a round. Its own revision is remembered only if it asks for it.
func (o *writeOptions) roundFingerprint(kind string, argument []byte) uint64 {
	if o.revisionOut != nil {
		kind = "revision of " + kind
	}
	return o.fingerprint(kind, argument)
}
