package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Table is a replicated map from string keys to values of type V. Create it with [New] on the nodes,
// and with [Dial] in other programs. Its methods may be called concurrently. They neither keep nor
// modify the values that they are given, and the caller owns the values that they return.
//
// Every method may fail with [ErrUnavailable], and every write with [ErrUnknown]. A method retries until
// its context is done, or for Options.Timeout if the context has no deadline.
type Table[V any] struct {
	*declaration
	codec  *codec.Typed[V]
	db     *DB
	router *router.Router
	// store is nil in a table of Dial.
	store *store
	// err is the error of the declaration. Every call returns it.
	err error
	// verified is true once a table of Dial is known to match the declaration on the nodes.
	verified atomic.Bool
	// checking is a lock that lets one scan or watch verify the table for all others.
	checking chan struct{}
	// grants caches the result of writeGrants.
	grants atomic.Pointer[writeGrants]
}

// Entry is a key with its value and metadata.
type Entry[V any] struct {
	Key   string
	Value V
	// Revision identifies the write that produced the value. The revisions of a key only increase, even
	// after a delete, a loss of data or a restore. They can therefore serve as fencing tokens.
	Revision uint64
	// TTL is the time until the key expires, or 0 if it does not.
	TTL time.Duration
}

func validateName(kind, name string) error {
	if name == "" || !textcheck.IsPrintable(name, protocol.MaxTableBytes) {
		return fmt.Errorf("%w: the %s name is %q: use 1 to %d printable bytes of UTF-8",
			ErrInvalid, kind, name, protocol.MaxTableBytes)
	}
	return nil
}

// newTable returns a table without a router. Its err is set if the declaration is invalid.
func newTable[V any](name string, options Options) *Table[V] {
	t := &Table[V]{declaration: &declaration{name: name, options: options, methods: make(map[string]methodFunc)}}
	t.checking = make(chan struct{}, 1)
	t.options.Timeout = cmp.Or(options.Timeout, defaultTimeout)
	var typed *codec.Typed[V]
	err := tableerr.FromFault(guard.Call(func() (err error) {
		typed, err = codec.For[V](options.Codec)
		return err
	}))
	if err := cmp.Or(validateName("table", name), options.validate(), err); err != nil {
		t.err = fmt.Errorf("replica: table %q: %w", name, err)
		return t
	}
	t.codec = typed
	t.schema = typed.Schema()
	t.format = typed
	return t
}

// New declares a table on a node. Call it before Start, with the same name, type and options on every node.
// The name has 1 to 128 printable bytes of UTF-8.
//
// If the declaration is invalid, Start returns the error, and so does every call of the table. That includes
// [ErrType] if values of V would not come back equal from storage.
//
// A rolling restart may add tables. A call fails with [ErrUnknownTable] while its primary lacks the table.
// A cluster's first tables start to work when every node declares one.
func New[V any](node *clusterkit.ClusterKit, name string, options Options) *Table[V] {
	t := newTable[V](name, options)
	s, err := storeOf(tablehost.Of(node))
	if err != nil {
		t.err = err
		return t
	}
	t.store = s
	t.db = s.db
	t.router = s.router
	t.methodSlots = make(chan struct{}, max(8, 2*runtime.GOMAXPROCS(0)))
	t.clientMethodSlots = make(chan struct{}, cap(t.methodSlots))
	t.serveKeys = t.serveNodeAPI
	t.verified.Store(true)
	t.err = s.declare(func() error {
		if s.tables[name] != nil {
			return fmt.Errorf("%w: table %q is declared twice: share one Table", ErrInvalid, name)
		}
		if t.err == nil {
			s.tables[name] = t.declaration
		}
		return t.err
	})
	return t
}

// Dial returns a table of the cluster that c is connected to. It does not use the network, and the table is
// usable until c is closed. The error reports an invalid name, option or type.
//
// The table's TTL and PrimaryOnly are those that the nodes declare. The first call compares V and the codec
// with the nodes' declaration, and fails with [ErrTypeMismatch] if they conflict. Added and removed fields
// do not conflict. Calls fail with [ErrDenied] if the client lacks the credentials for streams, or if its role
// does not allow them.
//
// If the cluster is redeployed with a new ID, calls fail with client.ErrClusterChanged, together with
// [ErrUnavailable] or [ErrUnknown]. To use the new cluster, create a new client.
func Dial[V any](c *client.Client, name string, options Options) (*Table[V], error) {
	t := newTable[V](name, options)
	if t.err != nil {
		return nil, t.err
	}
	t.db = ClientDB(c)
	t.router = t.db.router
	return t, nil
}

// Name returns the name of the table.
func (t *Table[V]) Name() string { return t.name }

// Partition returns the index of the partition that holds a key. Unlike ClusterKit.GetPartition, it respects
// hash tags. It does not block, and fails with clusterkit.ErrNotReady until the topology is known.
func (t *Table[V]) Partition(key string) (int, error) {
	if t.err != nil {
		return 0, t.err
	}
	routes := t.router.Cluster().Routes()
	if routes == nil {
		return 0, tablehost.ErrNotReady
	}
	return routes.Locate(key), nil
}

func (t *Table[V]) key(name string) protocol.Key { return protocol.Key{Table: t.name, Name: name} }

// begin starts a call that concerns the key or prefix name. It applies the default timeout.
// The caller must call cancel, even after an error.
func (t *Table[V]) begin(ctx context.Context, name string) (_ context.Context, cancel context.CancelFunc, _ error) {
	if t.err != nil {
		return ctx, func() {}, t.err
	}
	ctx, cancel = t.withTimeout(ctx)
	return ctx, cancel, t.verify(ctx, name)
}

// withTimeout applies the default timeout to a context without a deadline.
func (t *Table[V]) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, t.options.Timeout)
}

// verify compares the table's type with the declaration on the primary of a key, until that has succeeded once.
func (t *Table[V]) verify(ctx context.Context, name string) error {
	if t.verified.Load() {
		return nil
	}
	response, err := t.send(ctx, name, t.describeRequest())
	if err != nil {
		return err
	}
	return t.verifySchema(response.Result)
}

// verifyFallbackDelay is how long verifyOnAnyNode waits for the first node before it asks the others.
const verifyFallbackDelay = 500 * time.Millisecond

// verifyOnAnyNode is verify for a call that must not depend on one primary. If no node confirms the table,
// the error is that of the key's primary.
func (t *Table[V]) verifyOnAnyNode(ctx context.Context, name string) error {
	ctx, cancel := context.WithCancel(ctx)
	var others sync.WaitGroup
	defer others.Wait()
	defer cancel()
	ask := func(target router.Shard) {
		var response protocol.Response
		err := t.router.SendToShard(ctx, target, t.describeRequest(), &response)
		if err == nil && response.Status == protocol.StatusOK && t.verifySchema(response.Result) == nil {
			cancel()
		}
	}
	others.Go(func() {
		routes, err := t.router.Routes(ctx)
		if err != nil || !wakeup.Sleep(ctx, verifyFallbackDelay) {
			return
		}
		asked := make(map[string]bool)
		for _, target := range router.ShardsOf(routes, "") {
			if node, _ := routes.Primary(target.Partition); !asked[node] {
				asked[node] = true
				others.Go(func() { ask(target) })
			}
		}
	})
	if err := t.verify(ctx, name); !t.verified.Load() {
		return err
	}
	return nil
}

func (t *Table[V]) describeRequest() *protocol.Request {
	return &protocol.Request{Op: protocol.OpDescribe, Keys: []protocol.Key{t.key("")}}
}

// verifySchema marks the table as verified if it is compatible with a node's declaration.
func (t *Table[V]) verifySchema(schema []byte) error {
	if err := t.codec.Compatible(schema); err != nil {
		return fmt.Errorf("replica: table %q is declared differently on the nodes: %w", t.name, err)
	}
	t.verified.Store(true)
	return nil
}

// send sends a request to the primary of a key, and converts the response's status to an error.
func (t *Table[V]) send(ctx context.Context, name string, request *protocol.Request) (protocol.Response, error) {
	var response protocol.Response
	if err := t.router.SendByKey(ctx, name, request, &response); err != nil {
		return response, err
	}
	return response, tableerr.FromResponse(&response)
}

// entry decodes a record. The error is ErrNotFound if the record does not exist.
func (t *Table[V]) entry(key string, record *protocol.Record) (Entry[V], error) {
	if !record.Exists {
		return Entry[V]{}, ErrNotFound
	}
	value, err := t.codec.Decode(record.Value)
	if err != nil {
		return Entry[V]{}, fmt.Errorf("replica: read key %q of table %q: %w", key, t.name, err)
	}
	return Entry[V]{Key: key, Value: value, Revision: record.Revision, TTL: record.Remaining}, nil
}

// ReadOption changes one call of Get, GetEntry or GetStale.
type ReadOption struct{ valueLimit int }

// WithValueLimit makes a read fail with [ErrTooLarge] if the encoded value has more than the given number of bytes.
// The value then stays on its node. A server can use it to limit how many large values it holds at a time.
// Zero means no limit, and a negative number is [ErrInvalid].
func WithValueLimit(bytes int) ReadOption { return ReadOption{valueLimit: bytes} }

// Get returns the value of a key. It reflects every write that was acknowledged before the call.
// The error is [ErrNotFound] if the key does not exist, or [ErrTypeMismatch] if V cannot hold its value.
func (t *Table[V]) Get(ctx context.Context, key string, options ...ReadOption) (V, error) {
	entry, err := t.GetEntry(ctx, key, options...)
	return entry.Value, err
}

// GetEntry is like Get, but also returns the key's revision and TTL.
func (t *Table[V]) GetEntry(ctx context.Context, key string, options ...ReadOption) (Entry[V], error) {
	return t.read(ctx, key, 0, options)
}

// GetStale is like Get, but may miss the writes that were acknowledged less than maxAge before the call.
// It can therefore read any in-sync replica: the node's own if it has one, and otherwise each in turn.
// It asks the partition's primary about once per maxAge. Two calls may return values out of order.
func (t *Table[V]) GetStale(ctx context.Context, key string, maxAge time.Duration, options ...ReadOption) (V, error) {
	entry, err := t.read(ctx, key, maxAge, options)
	return entry.Value, err
}

func (t *Table[V]) read(
	ctx context.Context, key string, maxAge time.Duration, options []ReadOption,
) (_ Entry[V], err error) {
	operation := "Get"
	if maxAge > 0 {
		operation = "GetStale"
	}
	ctx, span := t.router.Tracer().StartCall(ctx, operation, t.name)
	defer span.End(&err)
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return Entry[V]{}, err
	}
	request := protocol.Request{Op: protocol.OpGet, Keys: []protocol.Key{t.key(key)}}
	for _, option := range options {
		if option.valueLimit < 0 {
			return Entry[V]{}, fmt.Errorf("%w: the value limit is negative: use 0 for no limit", ErrInvalid)
		}
		request.ValueLimit = min(option.valueLimit, protocol.MaxValueBytes)
	}
	var response protocol.Response
	if maxAge > 0 {
		err = t.router.SendStale(ctx, maxAge, &request, &response)
	} else {
		err = t.router.SendByKey(ctx, key, &request, &response)
	}
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return Entry[V]{}, err
	}
	record, err := response.OnlyRecord()
	if err != nil {
		return Entry[V]{}, err
	}
	return t.entry(key, record)
}

// Set stores a value under a key, and restarts the key's TTL. The zero value is an ordinary value.
// The error is [ErrConditionFailed], [ErrTooLarge], [ErrType] or [ErrKeyReused] if the write is refused.
func (t *Table[V]) Set(ctx context.Context, key string, value V, options ...WriteOption) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Set", t.name)
	defer span.End(&err)
	if t.err != nil {
		return t.err
	}
	encoded, err := t.codec.Encode(value)
	if err != nil {
		return fmt.Errorf("replica: write key %q of table %q: %w", key, t.name, err)
	}
	return t.write(ctx, protocol.Mutation{Key: t.key(key), Value: encoded}, collectWriteOptions(options))
}

// Delete removes a key. Deleting a key that does not exist is not an error. Delete works on a full disk.
// The error is [ErrConditionFailed] or [ErrKeyReused] if the write is refused.
func (t *Table[V]) Delete(ctx context.Context, key string, options ...WriteOption) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Delete", t.name)
	defer span.End(&err)
	return t.write(ctx, protocol.Mutation{Key: t.key(key), Delete: true}, collectWriteOptions(options))
}

func (t *Table[V]) write(ctx context.Context, mutation protocol.Mutation, options writeOptions) error {
	if options.err != nil {
		return options.err
	}
	ctx, cancel, err := t.begin(ctx, mutation.Key.Name)
	defer cancel()
	if err != nil {
		return err
	}
	mutation.TTL = options.ttl
	mutation.Condition = options.condition
	mutation.Revision = options.revision
	kind := "set"
	if mutation.Delete {
		kind = "delete"
	}
	call := t.router.NewCall(ctx, options.idempotencyKey, options.fingerprint(kind, mutation.Value))
	response, err := t.send(ctx, mutation.Key.Name, &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{call}, Scope: mutation.Key, Mutations: []protocol.Mutation{mutation},
	}})
	if err == nil {
		options.setRevision(response.Revision)
	}
	return err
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
