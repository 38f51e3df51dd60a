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
// cluster inside a test. docs/tables.md is a guide, and lists all guarantees and limits.
//
// # Guarantees
//
// Operations on one key are linearizable, and transactions are serializable. A write is acknowledged when it is
// on the disk of every in-sync replica of its partition. With clusterkit.StorageVolatile it is in their memory
// instead. [Table.GetStale] and [Options].PrimaryOnly give weaker guarantees, and clusterkit.Failover.OnQuorumLoss
// must not be Serve. The package retries through failovers, and a retry never applies a write twice.
//
// A write that fails with [ErrUnavailable] had no effect. A write that fails with [ErrUnknown] may have taken
// effect. Use [WithIdempotencyKey] to repeat it safely.
//
// # Keys
//
// A key is any string of up to [MaxKeyBytes] bytes. If it contains a hash tag such as "{acme}", only the
// tag determines its partition, as in Redis Cluster. Keys with the same tag are therefore stored together.
//
// # Storage
//
// Each node stores its replicas in one pebble database in the directory "replica" of its DataDir, so tables
// may be larger than memory. [Configure] sets the sizes of the cache and the log.
package replica
