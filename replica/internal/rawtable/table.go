package rawtable

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// defaultTimeout limits a call whose context has no deadline, unless its table has another timeout.
const defaultTimeout = 10 * time.Second

// Table is a table of encoded values. Its methods may be called concurrently.
type Table struct {
	name string
	// err is the error of the declaration. If it is set, every call returns it, and the fields below are zero.
	err     error
	db      *DB
	router  *router.Router
	timeout time.Duration

	// checkSchema compares the catalog's record with this table. It is nil in a local table.
	checkSchema func(schema []byte) error
	// verified is the format that checkSchema has last accepted, or nil.
	verified atomic.Pointer[verifiedFormat]
	// checking is a lock that lets one scan or watch verify the table for all others.
	checking chan struct{}
	// grants caches the result of writeGrants.
	grants atomic.Pointer[writeGrants]

	// values is nil unless SetType was called for a type that may have fields. lastPlan caches the result of plan.
	values   Type
	lastPlan atomic.Pointer[writePlan]
}

// RemoteTable returns a table for a client. Its first call passes the recorded schema to checkSchema.
// The timeout applies to calls without a deadline. Zero means 10 s.
func (db *DB) RemoteTable(name string, timeout time.Duration, checkSchema func(schema []byte) error) *Table {
	return &Table{
		name: name, db: db, router: db.router, timeout: cmp.Or(timeout, defaultTimeout),
		checkSchema: checkSchema, checking: make(chan struct{}, 1),
	}
}

// LocalTable is like RemoteTable for a node that declares the table itself.
func (db *DB) LocalTable(name string, timeout time.Duration) *Table {
	return db.RemoteTable(name, timeout, nil)
}

// Invalid returns a table whose calls all fail with err, before they encode or decode anything.
func Invalid(name string, err error) *Table { return &Table{name: name, err: err} }

// Name returns the name of the table.
func (t *Table) Name() string { return t.name }

// Err returns the error of an invalid table, or nil.
func (t *Table) Err() error { return t.err }

// DB returns the DB of the table, or nil if the table is invalid.
func (t *Table) DB() *DB { return t.db }

// Timeout returns the limit of a call without a deadline.
func (t *Table) Timeout() time.Duration { return t.timeout }

// Key returns the key with the given name in this table.
func (t *Table) Key(name string) protocol.Key { return protocol.Key{Table: t.name, Name: name} }

// Partition returns the index of the partition that holds a key. It does not block.
func (t *Table) Partition(key string) (int, error) {
	if t.err != nil {
		return 0, t.err
	}
	routes := t.router.Cluster().Routes()
	if routes == nil {
		return 0, attach.ErrNotReady
	}
	return routes.Locate(key), nil
}

// begin starts a call that concerns the key or prefix name. It applies the default timeout.
// The caller must call cancel, even after an error.
func (t *Table) begin(ctx context.Context, name string) (_ context.Context, cancel context.CancelFunc, _ error) {
	if t.err != nil {
		return ctx, func() {}, t.err
	}
	ctx, cancel = withDefaultTimeout(ctx, t.timeout)
	return ctx, cancel, t.verify(ctx, name)
}

// withDefaultTimeout applies a timeout to a context without a deadline.
func withDefaultTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, timeout)
}

// Send sends a request to the primary of a key, and converts the response's status to an error.
func (t *Table) Send(ctx context.Context, name string, request *protocol.Request) (protocol.Response, error) {
	var response protocol.Response
	if err := t.router.SendByKey(ctx, name, request, &response); err != nil {
		return response, err
	}
	return response, tableerr.FromResponse(&response)
}

// ReadOptions change one call of Get. The zero value selects a linearizable read of any size.
type ReadOptions struct {
	// MaxAge, if positive, allows the read to miss the writes of that period.
	MaxAge time.Duration
	// ValueLimit is as in protocol.Request.
	ValueLimit int
}

// Get reads a key and passes its record to decode. The error is ErrNotFound if the key does not exist.
func (t *Table) Get(
	ctx context.Context, key string, options ReadOptions, decode func(protocol.Record) error,
) (err error) {
	operation := "Get"
	if options.MaxAge > 0 {
		operation = "GetStale"
	}
	ctx, span := t.router.Tracer().StartCall(ctx, operation, t.name)
	defer span.End(&err)
	if t.err != nil {
		return t.err
	}
	record, cached := t.router.ReadCached(ctx, t.Key(key), options.MaxAge, options.ValueLimit)
	if !cached {
		received, err := t.sendGet(ctx, key, options)
		if err != nil {
			return err
		}
		record = *received
	}
	if !record.Exists {
		return tableerr.ErrNotFound
	}
	return decode(record)
}

// sendGet reads a key with a request.
func (t *Table) sendGet(ctx context.Context, key string, options ReadOptions) (*protocol.Record, error) {
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return nil, err
	}
	if options.ValueLimit < 0 {
		return nil, fmt.Errorf("%w: the value limit is negative: use 0 for no limit", tableerr.ErrInvalid)
	}
	request := protocol.Request{Op: protocol.OpGet, Keys: []protocol.Key{t.Key(key)}}
	request.ValueLimit = min(options.ValueLimit, protocol.MaxValueBytes)
	var response protocol.Response
	if options.MaxAge > 0 {
		err = t.router.SendStale(ctx, options.MaxAge, &request, &response)
	} else {
		err = t.router.SendByKey(ctx, key, &request, &response)
	}
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return nil, err
	}
	return response.OnlyRecord()
}

// Set stores the result of encode under a key.
func (t *Table) Set(ctx context.Context, key string, options WriteOptions, encode func() ([]byte, error)) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Set", t.name)
	defer span.End(&err)
	if t.err != nil {
		return t.err
	}
	encoded, err := encode()
	if err != nil {
		return err
	}
	return t.write(ctx, protocol.Mutation{Key: t.Key(key), Value: encoded}, options)
}

// Delete removes a key.
func (t *Table) Delete(ctx context.Context, key string, options WriteOptions) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, "Delete", t.name)
	defer span.End(&err)
	return t.write(ctx, protocol.Mutation{Key: t.Key(key), Delete: true}, options)
}

func (t *Table) write(ctx context.Context, mutation protocol.Mutation, options WriteOptions) error {
	if options.Err != nil {
		return options.Err
	}
	ctx, cancel, err := t.begin(ctx, mutation.Key.Name)
	defer cancel()
	if err != nil {
		return err
	}
	return t.replace(ctx, mutation, options)
}

// sendMutation sends a write of one key. blindSince is the argument of protocol.Write.MarkBlind.
func (t *Table) sendMutation(
	ctx context.Context, mutation protocol.Mutation, options WriteOptions, blindSince uint64,
) (protocol.Response, error) {
	mutation.TTL = options.ttl
	mutation.Condition = options.condition
	mutation.Revision = options.revision
	kind := "set"
	if mutation.Delete {
		kind = "delete"
	}
	call := t.router.NewCall(ctx, options.idempotencyKey, options.fingerprint(kind, mutation.Value))
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{call}, Scope: mutation.Key, Mutations: []protocol.Mutation{mutation},
	}}
	request.Write.MarkBlind(blindSince)
	response, err := t.Send(ctx, mutation.Key.Name, &request)
	if err == nil {
		options.setRevision(response.Revision)
	}
	return response, err
}
