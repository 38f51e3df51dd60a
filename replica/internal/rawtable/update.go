package rawtable

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Update changes a key atomically. apply runs on the calling goroutine, possibly several times, and ends with
// State.Set or State.Delete. If the call repeats one with the same idempotency key, earlier.Exists and
// earlier.Value are the result of the first call. Otherwise earlier is nil.
func (t *Table) Update(
	ctx context.Context, key string, o WriteOptions, apply func(*combiner.State) error,
) (earlier *protocol.Record, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Update", t.name)
	defer span.End(&err)
	if o.Err != nil {
		return nil, o.Err
	}
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return nil, err
	}
	if err := t.authorizeRound(ctx, key); err != nil {
		return nil, err
	}

	update := combiner.Update{
		Key: t.Key(key), NeedsRevision: o.RevisionOut != nil,
		IdempotencyKey: o.idempotencyKey, Fingerprint: o.roundFingerprint("update", nil),
	}
	response, err := t.db.updates.Update(ctx, update, func(state *combiner.State) (result []byte, err error) {
		if err := state.Check(o.condition, o.revision); err != nil {
			return nil, err
		}
		state.TTL = cmp.Or(o.ttl, state.TTL)
		if err := apply(state); err != nil || o.idempotencyKey == "" {
			return nil, err
		}
		return encodeUpdateResult(state), nil
	})
	if err != nil {
		return nil, err
	}
	o.setRevision(response.Revision)
	if response.Status == protocol.StatusDuplicate {
		return decodeUpdateResult(response.Result)
	}
	return nil, nil
}

// authorizeRound returns an error unless the caller may change a key. A round combines the calls of different clients,
// so its requests carry none of them.
func (t *Table) authorizeRound(ctx context.Context, key string) error {
	if err := policy.Authorize(ctx, protocol.OpGetForUpdate, t.Key(key)); err != nil {
		return err
	}
	return t.router.Refusal(ctx, key)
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

func decodeUpdateResult(result []byte) (*protocol.Record, error) {
	if value, ok := bytes.CutPrefix(result, []byte{updateStored}); ok {
		return &protocol.Record{Exists: true, Value: value}, nil
	}
	if bytes.Equal(result, []byte{updateDeleted}) {
		return &protocol.Record{}, nil
	}
	return nil, tableerr.ErrAlreadyApplied
}

// Call runs a method on the primary of a key. The caller sets the method's Name and Codecs. encode returns
// the argument, and decode receives the result.
func (t *Table) Call(
	ctx context.Context, key string, method protocol.Method, o WriteOptions,
	encode func() ([]byte, error), decode func([]byte) error,
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, method.Name, t.name)
	defer span.End(&err)
	if err := cmp.Or(t.err, o.Err); err != nil {
		return err
	}
	if o.ttl != 0 {
		return fmt.Errorf("%w: a method call has a TTL: use KeyState.SetTTL in the method instead", tableerr.ErrInvalid)
	}
	method.Condition = o.condition
	method.Revision = o.revision
	method.NeedsRevision = o.RevisionOut != nil
	method.Argument, err = encode()
	if err != nil {
		return fmt.Errorf("replica: encode the argument of method %q: %w", method.Name, err)
	}
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return err
	}
	call := t.router.NewCall(ctx, o.idempotencyKey, o.roundFingerprint("method "+method.Name, method.Argument))
	method.Argument = o.Clarifier.Clarify(method.Argument)
	response, err := t.Send(ctx, key, &protocol.Request{
		Op:     protocol.OpMethod,
		Keys:   []protocol.Key{t.Key(key)},
		Write:  protocol.Write{Calls: []protocol.Call{call}},
		Method: method,
	})
	if err != nil {
		return err
	}
	o.setRevision(response.Revision)
	if err := decode(response.Result); err != nil {
		return fmt.Errorf("%w: method %q has succeeded: %s", tableerr.ErrAlreadyApplied, method.Name, err.Error())
	}
	return nil
}

// Propose appends a command to the log of a state machine, and waits until its primary has applied it. encode returns
// the command, and decode receives the result. Of the options, only the idempotency key and the codec apply.
func (t *Table) Propose(
	ctx context.Context, key string, o WriteOptions, encode func() ([]byte, error), decode func([]byte) error,
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Propose", t.name)
	defer span.End(&err)
	if err := cmp.Or(t.err, o.Err); err != nil {
		return err
	}
	command, err := encode()
	if err != nil {
		return fmt.Errorf("statemachine: encode the command: %w", err)
	}
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return err
	}
	call := t.router.NewCall(ctx, o.idempotencyKey, o.fingerprint("command", command))
	command = o.Clarifier.Clarify(command)
	response, err := t.Send(ctx, key, &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Scope: t.Key(key),
		Calls: []protocol.Call{call},
		Log:   protocol.LogChange{Kind: protocol.LogCommand, Data: command, FreesSpace: o.FreesSpace},
	}})
	if err != nil {
		return err
	}
	if err := decode(response.Result); err != nil {
		return fmt.Errorf("%w: the result cannot be read: %s", tableerr.ErrAlreadyApplied, err.Error())
	}
	return nil
}
