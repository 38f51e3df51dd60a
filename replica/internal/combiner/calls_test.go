package combiner_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file generates and runs the calls.

// kind is the path that a call takes.
type kind string

const (
	kindPut    kind = "put"    // Router.SendByKey
	kindBatch  kind = "batch"  // Batch.WriteMutations
	kindUpdate kind = "update" // Updater.Update
	kindMethod kind = "method" // Router.SendByKey, and then a Combiner with Slots
)

var (
	kinds = []kind{kindPut, kindBatch, kindUpdate, kindMethod}
	// All calls share the first two keys. Only batches write the others.
	keyNames = []string{"a", "b", "c", "d", "e", "f", "g", "h"}
)

const errFunction = tableerr.Error("the function failed")

func keyOf(name string) protocol.Key { return protocol.Key{Table: "t", Name: name} }

// encodeValue returns a value that names the call that wrote it, and the call whose value that one has read.
func encodeValue(writer, read string) []byte { return []byte(writer + " after " + read) }

func decodeValue(value []byte) (writer, read string) {
	writer, read, _ = strings.Cut(string(value), " after ")
	return writer, read
}

// function is the application's code in an update or a method.
type function struct {
	// ID is unique to the call.
	ID                     string
	Duration               time.Duration
	Deletes, Fails, Panics bool
}

func decodeFunction(t *testing.T, encoded []byte) (f function) {
	if err := json.Unmarshal(encoded, &f); err != nil {
		t.Errorf("cannot decode a function: %v", err)
	}
	return f
}

// apply changes the state even if it fails. A delete has a value too, so that the log shows its call.
func (f function) apply(state *combiner.State) ([]byte, error) {
	time.Sleep(f.Duration)
	var read string
	if state.Exists {
		read, _ = decodeValue(state.Value)
	}
	state.Value = encodeValue(f.ID, read)
	state.Exists = !state.Exists || !f.Deletes
	if f.Panics {
		panic("scripted panic")
	}
	if f.Fails {
		return nil, fmt.Errorf("%w: %s", errFunction, state.Value)
	}
	return state.Value, nil
}

// call is one call of the application, and its outcome.
type call struct {
	function
	kind   kind
	client *client
	// keys has one element, except in a batch.
	keys           []string
	idempotencyKey string
	fingerprint    uint64
	needsRevision  bool
	// After timeout, the call reaches its deadline. If cancels is set, it has none, and is canceled instead.
	timeout time.Duration
	cancels bool

	started, ended time.Time
	// functionEnded is when the function of an update last returned.
	functionEnded time.Time
	response      protocol.Response
	errs          tableerr.KeyErrors
}

// randomCall returns a call of a caller. The calls with the same sequence number share an idempotency key.
func randomCall(random random, cl *client, caller, sequence int) *call {
	c := &call{
		function: function{ID: fmt.Sprintf("%d.%d", caller, sequence)},
		kind:     pick(random, kindPut, kindBatch, kindUpdate, kindUpdate, kindUpdate, kindMethod, kindMethod),
		client:   cl,
		keys:     []string{pick(random, "a", "a", "b")},
		timeout:  random.upTo(pick(random, 20*time.Millisecond, 200*time.Millisecond, time.Second, 5*time.Second)),
		cancels:  random.percent(30),
	}
	if c.kind == kindBatch {
		c.keys = keyNames[random.IntN(len(keyNames)):]
		return c
	}
	if random.percent(30) {
		c.idempotencyKey = fmt.Sprint(sequence)
		c.fingerprint = pick[uint64](random, 1, 1, 1, 2)
	}
	c.needsRevision = random.percent(15)
	if c.kind != kindPut {
		c.Duration = random.upTo(time.Millisecond)
		if random.percent(8) {
			c.Duration = random.upTo(pick(random, keyLockTimeout/10, 2*keyLockTimeout))
		}
		c.Deletes = random.percent(20)
		c.Fails = random.percent(10)
		c.Panics = random.percent(3)
	}
	return c
}

func (c *call) run() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if c.cancels {
		defer time.AfterFunc(c.timeout, cancel).Stop()
	} else {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, c.timeout)
		defer stop()
	}
	c.started = time.Now()
	switch c.kind {
	case kindBatch:
		c.errs = c.writeBatch(ctx)
	case kindUpdate:
		c.errs = tableerr.KeyErrors{c.keys[0]: c.update(ctx)}
	default:
		c.errs = tableerr.KeyErrors{c.keys[0]: c.send(ctx)}
	}
	c.ended = time.Now()
}

func (c *call) mutations() (mutations []protocol.Mutation) {
	for _, name := range c.keys {
		mutations = append(mutations, protocol.Mutation{Key: keyOf(name), Value: encodeValue(c.ID, "")})
	}
	return mutations
}

func (c *call) writeBatch(ctx context.Context) tableerr.KeyErrors {
	r := c.client.router
	before := r.Cluster().Routes()
	batch := router.NewBatch(r)
	batch.WriteMutations(ctx, c.mutations())
	if before != nil && before.PartitionCount() != r.Cluster().Routes().PartitionCount() {
		c.client.cluster.reached.add(eventSplitBatch)
	}
	errs, _ := errors.AsType[tableerr.KeyErrors](batch.Err())
	return errs
}

func (c *call) update(ctx context.Context) (err error) {
	update := combiner.Update{
		Key: keyOf(c.keys[0]), IdempotencyKey: c.idempotencyKey, Fingerprint: c.fingerprint,
		NeedsRevision: c.needsRevision,
	}
	c.response, err = c.client.updater.Update(ctx, update, func(state *combiner.State) ([]byte, error) {
		defer func() { c.functionEnded = time.Now() }()
		return c.apply(state)
	})
	return err
}

// send runs a put or a method.
func (c *call) send(ctx context.Context) error {
	r, key := c.client.router, keyOf(c.keys[0])
	var request protocol.Request
	request.Write.Calls = []protocol.Call{r.NewCall(ctx, c.idempotencyKey, c.fingerprint)}
	if c.kind == kindPut {
		request.Op = protocol.OpWrite
		request.Write.Scope = key
		request.Write.Mutations = c.mutations()
		request.Write.Calls[0].Result = encodeValue(c.ID, "")
	} else {
		argument, err := json.Marshal(c.function)
		if err != nil {
			return err
		}
		request.Op = protocol.OpMethod
		request.Keys = []protocol.Key{key}
		request.Method = protocol.Method{Argument: argument, NeedsRevision: c.needsRevision}
	}
	err := r.SendByKey(ctx, key.Name, &request, &c.response)
	return cmp.Or(err, tableerr.FromResponse(&c.response))
}

func (c *call) String() string {
	return fmt.Sprintf("%s %+v (idempotency key %q, took %v of %v)",
		c.kind, c.function, c.idempotencyKey, c.ended.Sub(c.started), c.timeout)
}
