package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// Reconcile registers a function that makes the outside world match the values of the table. Call it once per table,
// before Start, on every node:
//
//	domains.Reconcile(func(ctx context.Context, name string, d Domain) (again time.Duration, err error) {
//		return time.Hour, dns.Ensure(ctx, name, d.Address) // after each change, and then once an hour
//	})
//
// The primary of a key calls f with the key's latest committed value:
//   - after the key has changed;
//   - after the duration again, if the last call returned a positive one;
//   - after an error or a panic, with a backoff from 100 ms to 30 s;
//   - for all keys of a partition, when the node becomes its primary or regains its lease.
//
// So f sees every value at least once unless a newer one replaces it first, and f must be idempotent. It is
// not called for a deleted or expired key. To undo something, record that in the value, and delete the key
// when the work is done. Reading the values that change slows a busy table, so keep rare work, such as timers, in a
// table of its own, and change both tables in one transaction, or a crash between the two writes loses the timer.
// A key may be deleted while f runs, so write it with [IfExists].
//
// A second call of Reconcile or a nil f makes Start fail. Reconcile panics after Start and on a table of Dial.
//
// # Workers
//
// A node makes one call at a time per key, and up to 64 per table. Blocked calls delay nothing but the other
// keys of the table, and those only at that limit. Stop waits up to 5 s for the running calls.
//
// At the limit, hash tags take turns: the next call goes to the tag with the fewest running calls. Suppose that
// "{acme}" has 100,000 due keys, whose calls wait 10 s for a dead server. A new key of "{globex}" then gets the
// next free worker, within 10 s. A tag that is alone gets all 64, and the keys without a tag count as one tag.
// If hundreds of slow tags have due keys, a key can wait for one call of each.
//
// Changed keys get three quarters of the workers, so they do not wait for the old keys after a failover. The old keys,
// and the retries and repetitions, each get an eighth. The gauge clusterkit_replica_reconcile_pool_full shows that keys
// wait, and the node logs a warning at most once a minute. A node notices no further changes while its queue is
// full. That takes about 65,000 keys without a tag, 30,000 tags, or a hundred tags with hundreds of keys each.
//
// # Fencing
//
// The node cancels ctx when it loses the partition or its lease, or when it stops. A write to any table with
// ctx then fails with [ErrFenced]. A write in flight may have succeeded, and fails with [ErrUnknown] instead.
//
// A paused or disconnected node notices the loss late, so its call may overlap with one on the new primary.
// A planned move does not wait for the old call either. Therefore each write with ctx, or with a context derived from
// it, carries the partition's epoch. The primary that receives the write refuses it with ErrFenced if it knows of a
// later epoch. It knows that at the latest when it handles a request from a node or client that does. This guarantees
// that a write of an old call never follows a write that a newer call has made to the same partition, and that the
// reconciled key's own partition accepts none under a new primary. Another partition may accept one until the change
// reaches its primary. The tables of another cluster and effects outside of tables are not fenced: pass them
// Entry.Revision or KeyState.Seq.
//
// # Values that crash the process
//
// A node notes the running calls in its DataDir. If the process dies, those keys become suspects, and each
// node calls f for one suspect at a time. A call that returns or runs for 10 s clears the suspect. If the
// process dies in three such calls in a row, the cluster parks the key: it logs an error, counts the key in
// the gauge clusterkit_replica_parked_keys, lists it in [Table.Parked], and stops calling f for it. Any
// write to the key unparks it.
//
// A crash of a volatile node destroys its replicas. Such a node therefore starts no calls while it has the
// only in-sync replica of a partition, unless the cluster setting MinInSyncReplicas is 1.
func (t *Table[V]) Reconcile(f func(ctx context.Context, key string, value V) (again time.Duration, err error)) {
	switch err := t.raw.Err(); {
	case errors.Is(err, clusterkit.ErrStarted):
		panic(err)
	case err != nil:
		return // Start reports the error.
	case t.service == nil:
		panic(fmt.Errorf("%w: call Reconcile on a table of New, before Start", ErrInvalid))
	}
	call := func(ctx context.Context, key string, record *protocol.Record) (again time.Duration, err error) {
		err = guard.Isolate(func() error {
			entry, err := t.entry(key, record)
			if err != nil {
				return err
			}
			again, err = f(ctx, key, entry.Value)
			return err
		})
		return again, tableerr.FromFault(err)
	}
	if f == nil {
		call = nil // DeclareReconciler makes Start fail.
	}
	err := t.service.DeclareReconciler(t.Name(), call)
	if errors.Is(err, clusterkit.ErrStarted) {
		panic(err)
	}
}

// Parked returns the sorted keys for which the cluster has stopped calling the table's Reconcile function,
// because it crashed the process. To unpark a key, write or delete it. The result is empty if
// the table has never had a Reconcile function. Options.Timeout applies as in [Table.Scan].
func (t *Table[V]) Parked(ctx context.Context) ([]string, error) {
	if err := t.raw.Err(); err != nil {
		return nil, err
	}
	return reconcile.Parked(ctx, t.raw.DB().Router(), t.Name(), t.raw.Timeout())
}
