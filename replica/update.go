package replica

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Tx describes the key to the function of an Update or a Method, and lets it delete the key or change its
// TTL. It is valid only during that function.
type Tx struct {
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
	// revision is 0 if the value does not exist, or if an earlier function of the round has changed it.
	revision uint64
}

// Exists reports whether the key existed before the function was called. If not, the function starts
// with the zero value.
func (tx *Tx) Exists() bool { return tx.exists }

// Delete makes the change remove the key, instead of storing the value.
func (tx *Tx) Delete() { tx.deleted = true }

// SetTTL changes the key's TTL setting. With 0 the key does not expire. Without SetTTL an existing key keeps
// its setting, and a new key gets Options.TTL. Every change restarts the TTL.
func (tx *Tx) SetTTL(ttl time.Duration) { tx.ttl, tx.err = ttlSetting(ttl) }

// modify calls f with the value in state, and stores the result there. After an error state is unchanged.
// The caller guards the call.
func (t *Table[V]) modify(key string, state *combiner.State, f func(*V, *Tx) error) (value V, err error) {
	if state.Exists {
		if value, err = t.codec.Decode(state.Value); err != nil {
			return value, fmt.Errorf("replica: read key %q of table %q: %w", key, t.name, err)
		}
	}
	tx := Tx{
		Key: key, Seq: state.Seq, Clock: state.Clock, exists: state.Exists, ttl: state.TTL, revision: state.Revision,
	}
	if err := cmp.Or(f(&value, &tx), tx.err); err != nil {
		return value, err
	}
	next := combiner.State{Seq: state.Seq, Clock: state.Clock}
	if tx.deleted {
		*state = next
		var zero V
		return zero, nil
	}

	if state.Exists {
		next.Value, err = t.codec.Reencode(state.Value, value)
	} else {
		next.Value, err = t.codec.Encode(value)
	}
	if err := cmp.Or(err, tableerr.CheckSize("value", next.Value)); err != nil {
		return value, fmt.Errorf("replica: write key %q of table %q: %w", key, t.name, err)
	}
	next.Exists = true
	next.TTL = tx.ttl
	*state = next
	return value, nil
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

// The result that is remembered for an Update with an idempotency key starts with one of these bytes.
const (
	updateStored   = iota // the value follows
	updateDeleted         // the key was deleted
	updateTooLarge        // the value was too large to remember
)

func encodeUpdateResult(state *combiner.State) []byte {
	switch {
	case !state.Exists:
		return []byte{updateDeleted}
	case len(state.Value) >= protocol.MaxRememberedResultBytes:
		return []byte{updateTooLarge}
	}
	return append([]byte{updateStored}, state.Value...)
}

func (t *Table[V]) decodeUpdateResult(result []byte) (value V, err error) {
	if encoded, ok := bytes.CutPrefix(result, []byte{updateStored}); ok {
		value, err = t.codec.Decode(encoded)
		if err != nil {
			return value, fmt.Errorf("%w: %s", ErrAlreadyApplied, err.Error())
		}
		return value, nil
	}
	if bytes.Equal(result, []byte{updateDeleted}) {
		return value, nil
	}
	return value, ErrAlreadyApplied
}

// Update changes the value of a key atomically, and returns the new value. If the key does not exist,
// f starts with the zero value. If f returns an error or panics, nothing changes, and Update returns that
// error or [ErrPanicked]. Fields of the stored value that V lacks are preserved.
//
// The function runs on the calling goroutine. It runs again if another write was first, and it may see a
// value that is never committed. It must therefore have no effect other than on its arguments. It should be
// quick, because other Updates of the key wait for it. It must not call Update or a Method on the same key.
//
// Concurrent Updates of one key run one at a time, and those of one process are replicated as one write.
// Each change still has its own revision and its own event in WatchPrefix. A call with [ReturnRevision] ends
// such a write. If ctx is done before f returns, nothing changes, and the error is [ErrUnavailable].
//
// The options may be [WithTTL], [IfAbsent], [IfRevision], [WithIdempotencyKey] and [ReturnRevision].
// If a condition does not hold, f does not run. Tx.SetTTL overrides WithTTL.
func (t *Table[V]) Update(
	ctx context.Context, key string, f func(value *V, tx *Tx) error, options ...WriteOption,
) (_ V, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Update", t.name)
	defer span.End(&err)
	var zero V
	o := collectWriteOptions(options)
	if o.err != nil {
		return zero, o.err
	}
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return zero, err
	}
	// A round combines the calls of different clients, so its requests carry none of them.
	if err := policy.Authorize(ctx, protocol.OpGetForUpdate, t.key(key)); err != nil {
		return zero, err
	}

	var value V
	update := combiner.Update{
		Key: t.key(key), NeedsRevision: o.revisionOut != nil,
		IdempotencyKey: o.idempotencyKey, Fingerprint: o.roundFingerprint("update", nil),
	}
	response, err := t.db.updates.Update(ctx, update, func(state *combiner.State) (result []byte, err error) {
		if err := o.checkCondition(state); err != nil {
			return nil, err
		}
		value, err = t.modify(key, state, func(value *V, tx *Tx) error {
			tx.ttl = cmp.Or(o.ttl, tx.ttl)
			return f(value, tx)
		})
		if err != nil || o.idempotencyKey == "" {
			return nil, err
		}
		return encodeUpdateResult(state), nil
	})
	if err != nil {
		return zero, err
	}
	o.setRevision(response.Revision)
	if response.Status == protocol.StatusDuplicate {
		return t.decodeUpdateResult(response.Result)
	}
	return value, nil
}
