package replica

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
)

// KeyState describes the key to the function of an Update or a Method, and lets it delete the key or change its
// TTL. It is valid only during that function.
type KeyState struct {
	// Key is the key.
	Key string
	// Seq is higher than in every earlier change of the key, and at most the revision of this one.
	// Store it in the value if you need an ID or a fencing token. It exceeds 2^53 after a restore, so send
	// it as a string to programs that read JSON numbers as floating point.
	Seq uint64
	// Clock is the clock of the key's partition, which also measures TTLs. It advances only while the
	// partition accepts writes, and is never lower than in an earlier change of the key. Use it for
	// timeouts that an outage must not trigger. A full disk stops it only after refusing to renew a key with a TTL.
	Clock time.Duration

	exists, deleted bool
	ttl             time.Duration
	err             error
}

// Exists reports whether the key existed before the function was called. If not, the function starts
// with the zero value.
func (s *KeyState) Exists() bool { return s.exists }

// Delete makes the change remove the key, instead of storing the value.
func (s *KeyState) Delete() { s.deleted = true }

// SetTTL gives the key its own TTL setting. With 0 the key does not expire. Without SetTTL a key keeps its own
// setting, and a key that has none gets the table's current default; see Options.TTL. Every change restarts the TTL.
func (s *KeyState) SetTTL(ttl time.Duration) { s.ttl, s.err = rawtable.TTLSetting(ttl) }

// modify calls f with the value in stored, and puts the result there. After an error stored is unchanged.
// The caller guards the call.
func modify[V any](
	values rawtable.Values[V], key string, stored *combiner.State, f func(*V, *KeyState) error,
) (value V, err error) {
	if stored.Exists {
		if value, err = values.Decode(key, stored.Value); err != nil {
			return value, err
		}
	}
	state := KeyState{Key: key, Seq: stored.Seq, Clock: stored.Clock, exists: stored.Exists, ttl: stored.TTL}
	if err := cmp.Or(f(&value, &state), state.err); err != nil {
		return value, err
	}
	if state.deleted {
		stored.Delete()
		var zero V
		return zero, nil
	}
	encoded, err := values.Encode(key, value, stored.Exists, stored.Value)
	if err != nil {
		return value, err
	}
	stored.Set(encoded, state.ttl)
	return value, nil
}

// Update changes the value of a key atomically, and returns the new value. If the key does not exist,
// f starts with the zero value, and Update creates the key; [IfExists] prevents that. If f returns an error or panics,
// nothing changes, and Update returns that error or [ErrPanicked]. Fields of the stored value that V lacks are
// preserved.
//
// The function runs on the calling goroutine. It runs again if another write was first, and it may see a
// value that is never committed. It must therefore have no effect other than on its arguments. It should be
// quick, because other Updates of the key wait for it. It must not call Update or a Method on the same key.
// After two conflicts it gets priority over all other writers of the key, within the limits that [Transact] lists.
//
// Concurrent Updates of one key run one at a time, and those of one process are replicated as one write.
// Each change still has its own revision and its own event in WatchPrefix. A call with [ReturnRevision] ends
// such a write. If ctx is done before f returns, nothing changes, and the error is [ErrUnavailable].
//
// The options may be [WithTTL], [IfAbsent], [IfExists], [IfRevision], [WithIdempotencyKey] and [ReturnRevision].
// If a condition does not hold, f does not run. KeyState.SetTTL overrides WithTTL.
func (t *Table[V]) Update(
	ctx context.Context, key string, f func(value *V, state *KeyState) error, options ...WriteOption,
) (V, error) {
	var value, zero V
	earlier, err := t.raw.Update(ctx, key, collectWriteOptions(options), func(stored *combiner.State) (err error) {
		// The caller keeps the value and may change it, so the other Updates of the round must not copy from it.
		value, err = modify(t.values.WithEditor(), key, stored, f)
		return err
	})
	switch {
	case err != nil:
		return zero, err
	case earlier == nil:
		return value, nil
	case !earlier.Exists:
		return zero, nil
	}
	value, err = t.values.Codec.Decode(earlier.Value)
	if err != nil {
		return value, fmt.Errorf("%w: %s", ErrAlreadyApplied, err.Error())
	}
	return value, nil
}
