package replica

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablehttp"
)

// Table is a replicated map from string keys to values of type V. Create it with [New] on the nodes,
// and with [Dial] in other programs. Its methods may be called concurrently. They neither keep nor
// modify the values that they are given, and the caller owns the values that they return.
//
// Every method may fail with [ErrUnavailable], and every write with [ErrUnknown]. A method retries until
// its context is done, or for Options.Timeout if the context has no deadline.
type Table[V any] struct {
	raw     *rawtable.Table
	values  rawtable.Values[V]
	handler *tablehttp.Table
	// service is nil in a table of Dial, and after an invalid declaration.
	service *service.Service
}

// Entry is a key with its value and metadata.
type Entry[V any] struct {
	Key   string
	Value V
	// Revision identifies the write that produced the value. The revisions of a key only increase, even
	// after a delete, a loss of data or a restore. They can therefore serve as fencing tokens. After a restore, that
	// needs a correct wall clock.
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

// validateTable checks a declaration, and returns the codec of its values.
func validateTable[V any](name string, options Options) (*codec.Typed[V], error) {
	var typed *codec.Typed[V]
	err := tableerr.FromFault(guard.Call(func() (err error) {
		typed, err = codec.For[V](options.Codec)
		return err
	}))
	if err == nil {
		err = validateName("codec", typed.Name())
	}
	if err := cmp.Or(validateName("table", name), options.validate(), err); err != nil {
		return nil, fmt.Errorf("replica: table %q: %w", name, err)
	}
	return typed, nil
}

// newTable adds types to a raw table. The codec may be nil if the raw table is invalid.
func newTable[V any](raw *rawtable.Table, typed *codec.Typed[V]) *Table[V] {
	if typed != nil {
		raw.SetType(typed)
	}
	values := rawtable.Values[V]{Table: raw.Name(), Codec: typed}
	return &Table[V]{raw: raw, values: values, handler: tablehttp.NewTable(raw, values)}
}

// New declares a table on a node. Call it before Start. The name has 1 to 128 printable bytes of UTF-8.
//
// If the declaration is invalid, Start returns the error, and so does every call of the table. That includes
// [ErrType] if values of V would not come back equal from storage.
//
// The first declaration records the table in the cluster's catalog. All nodes then serve it, including those that do
// not declare it, until an operator drops it. If a later declaration would misread the stored values, the cluster
// refuses the node with clusterkit.ErrRefused. If only its options differ, the node logs a warning, and the recorded
// options apply. docs/tables.md describes such changes. A cluster has at most 4,096 tables.
//
// A cluster's first tables start to work when every node that owns partitions declares one.
func New[V any](node *clusterkit.ClusterKit, name string, options Options) *Table[V] {
	t, err := declareTable[V](node, name, options)
	if err != nil {
		return newTable[V](rawtable.Invalid(name, err), nil)
	}
	return t
}

func declareTable[V any](node *clusterkit.ClusterKit, name string, options Options) (*Table[V], error) {
	s, err := service.Attach(attach.Of(node))
	if err != nil {
		return nil, err
	}
	typed, err := validateTable[V](name, options)
	if err != nil {
		return nil, s.Reject(err)
	}
	t := newTable(s.DB().LocalTable(name, options.Timeout), typed)
	t.service = s
	shared := topology.TableOptions{
		TTL: options.TTL, PrimaryOnly: options.PrimaryOnly, WallClockTTL: options.WallClockTTL,
	}
	return t, s.DeclareTable(service.Declaration{
		Table:          topology.Table{Name: name, Format: typed.Format(), Options: shared},
		HTTP:           t.handler,
		OnPossibleLoss: options.OnPossibleLoss,
	})
}

// Dial returns a table of the cluster that c is connected to. It does not use the network, and the table is
// usable until c is closed. The error reports an invalid name, option or type.
//
// The options in the cluster's catalog apply to the table. The first call compares V and the codec
// with the table's record, and fails with [ErrTypeMismatch] if they conflict. Added and removed fields
// do not conflict, unless they look like a renamed one. Calls fail with [ErrDenied] if the client lacks the
// credentials for streams, or if its role does not allow them.
//
// If the cluster is redeployed with a new ID, calls fail with client.ErrClusterChanged, together with
// [ErrUnavailable] or [ErrUnknown]. To use the new cluster, create a new client.
func Dial[V any](c *client.Client, name string, options Options) (*Table[V], error) {
	typed, err := validateTable[V](name, options)
	if err != nil {
		return nil, err
	}
	return newTable(rawtable.ClientDB(c).RemoteTable(name, options.Timeout, typed.Compatible), typed), nil
}

// Name returns the name of the table.
func (t *Table[V]) Name() string { return t.raw.Name() }

// Partition returns the index of the partition that holds a key. Unlike ClusterKit.GetPartition, it respects
// hash tags. It does not block, and fails with clusterkit.ErrNotReady until the topology is known.
func (t *Table[V]) Partition(key string) (int, error) { return t.raw.Partition(key) }

// entry decodes a record. The error is ErrNotFound if the record does not exist.
func (t *Table[V]) entry(key string, record *protocol.Record) (Entry[V], error) {
	if !record.Exists {
		return Entry[V]{}, ErrNotFound
	}
	value, err := t.values.Decode(key, record.Value)
	if err != nil {
		return Entry[V]{}, err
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
//
// On the key's primary, Get reads a cached key on the caller's goroutine, without a request.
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
) (entry Entry[V], err error) {
	read := rawtable.ReadOptions{MaxAge: maxAge}
	for _, option := range options {
		if read.ValueLimit >= 0 { // A later option must not hide an invalid one.
			read.ValueLimit = option.valueLimit
		}
	}
	err = t.raw.Get(ctx, key, read, func(record protocol.Record) (err error) {
		entry, err = t.entry(key, &record)
		return err
	})
	return entry, err
}

// Set stores a value under a key, and restarts the key's TTL. The zero value is an ordinary value.
// The error is [ErrConditionFailed], [ErrTooLarge], [ErrType] or [ErrKeyReused] if the write is refused.
//
// While a node declares a field that V lacks, Set keeps that field of the stored value. It then costs as much as
// Update, and may fail with [ErrTypeMismatch] like it.
func (t *Table[V]) Set(ctx context.Context, key string, value V, options ...WriteOption) error {
	encode := func() ([]byte, error) { return t.values.Encode(key, value, false, nil) }
	collected := collectWriteOptions(options)
	collected.Codec = t.values.Codec
	return t.raw.Set(ctx, key, collected, encode)
}

// Delete removes a key. Deleting a key that does not exist is not an error. Delete works on a full disk.
// The error is [ErrConditionFailed] or [ErrKeyReused] if the write is refused.
func (t *Table[V]) Delete(ctx context.Context, key string, options ...WriteOption) error {
	return t.raw.Delete(ctx, key, collectWriteOptions(options))
}

// SetMany stores many values. It sends them to all partitions concurrently, so it is much faster than
// calling Set for each. It is not atomic: if the error has a [KeyErrors], the keys that it does not list were
// stored. If the caller's role denies one key, all keys fail. The only option that applies is WithTTL.
// Like Set, it keeps the fields that only other builds declare.
func (t *Table[V]) SetMany(ctx context.Context, values map[string]V, options ...WriteOption) error {
	return rawtable.SetMany(ctx, t.raw, values, collectWriteOptions(options), t.values.Codec.Encode)
}

// GetMany returns the values of the keys that exist. It reads all partitions concurrently. Each key is read
// as by Get, but the result is not a snapshot. If the error is a [KeyErrors], the result has the other keys.
func (t *Table[V]) GetMany(ctx context.Context, keys ...string) (map[string]V, error) {
	return rawtable.GetMany(ctx, t.raw, keys, t.values.Decode)
}
