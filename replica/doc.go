// Package replica provides replicated tables of Go values. Every node of a cluster can read and change
// every key, and so can programs outside the cluster.
//
//	sessions := replica.New[Session](ck, "sessions", replica.Options{TTL: time.Hour}) // before ck.Start
//
//	err := sessions.Set(ctx, id, Session{User: "ann"})
//	session, err := sessions.Get(ctx, id)
//
// Suppose that node-1 makes these calls, and that node-2 is the primary of the key's partition. Set sends the write to
// node-2, and returns when all three replicas have it on disk. If node-2 then crashes, another replica becomes the
// primary. Get waits for that, usually for tens of milliseconds, and returns the session.
//
// # Operations
//
// [Table.Update] and [Method] change one key atomically, and [Transact] changes several keys that share a hash
// tag. [Table.Scan] lists keys in order. [Table.Watch] and [Table.WatchPrefix] follow changes, and
// [Table.Reconcile] acts on them. Other programs use [Dial] or [Table.ServeHTTP]. Package clustertest runs a
// cluster inside a test. docs/tables.md is a guide.
//
// # Objects
//
// With [Method] and [Table.Watch], each key is a durable object, such as a game room or a document. Orleans, Akka and
// Proto.Actor call that a grain, an entity or a virtual actor. Its methods run one at a time on its primary, and each
// call takes effect once. It needs no activation or passivation, and [Table.Reconcile] gives it timers, or reminders.
// docs/objects.md is a guide.
//
// # Guarantees
//
// Operations on one key are linearizable, and transactions are serializable. A write is acknowledged when it is
// on the disk of every in-sync replica of its partition. With clusterkit.StorageVolatile it is in their memory
// instead. [Table.GetStale] and [Options].PrimaryOnly give weaker guarantees. The package retries through failovers,
// and a retry never applies a write twice.
//
// A write that fails with [ErrUnavailable] had no effect. A write that fails with [ErrUnknown] may have taken
// effect. Use [WithIdempotencyKey] to repeat it safely.
//
// # Keys
//
// A key is any string of up to [MaxKeyBytes] bytes. If it contains a hash tag such as "{acme}", only the
// tag determines its partition, as in Redis Cluster. Keys with the same tag are therefore stored together.
//
// # Values
//
// What Set accepts, Get returns equal. Otherwise the declaration or the write fails with [ErrType], as for an
// unexported field, an interface other than any, or more than 1,000 levels of nesting. Equal means reflect.DeepEqual,
// with these exceptions:
//
//   - A nil slice or map equals an empty one, and NaN equals NaN.
//   - A time.Time keeps its instant and its offset, but not the name of its location or its monotonic reading.
//   - A type with its own marshaler keeps what that marshaler writes.
//   - A field tagged cbor:"-", or json:"-" with the JSON codec, is not stored.
//   - Two pointers to one object come back as two objects.
//
// A new build may add and remove fields, and widen integers. These additions are not compatible:
//
//   - A field in a struct that is a map key, or anywhere inside a struct with the CBOR option toarray.
//   - A field whose marshaler rejects the zero value. Make it a pointer, or tag it omitzero.
//   - With JSON, a field whose name differs from another only in case.
//   - With protobuf, a required field, or a oneof around existing fields.
//
// The cluster refuses a build, and a client gets [ErrTypeMismatch], if a field keeps its Go name but changes its stored
// name, unless another field has the old stored name. Two fields may therefore swap their stored names, which swaps
// their values. With protobuf, the stored name is the field's number. A custom codec is checked if it
// names fields by their cbor or json tags. The fields of a type that encodes itself are not checked.
// It is also refused to drop a field that a node declares, and add one of the same kind to the same struct.
//
// An update preserves the stored fields that its program does not know, and Set those that a node still declares.
// Both fail with [ErrTypeMismatch] if they cannot tell where the fields belong, for example because they have changed
// or removed the element of a slice that had them.
// The package cannot detect a custom codec that converts values silently, or two marshalers that accept each other's
// bytes.
//
// # Administration
//
// [Admin] lists, alters and drops tables, and [Verify] checks their replicas. A node that declares a table also offers
// those operations and backups in its HTTP API, which the clusterkit command calls.
//
// # Storage
//
// Each node stores its replicas in one pebble database in the directory "replica" of its DataDir, so tables
// may be larger than memory. [Configure] sets the sizes of the cache and the log.
package replica
