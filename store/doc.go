// Package store replicates a database that you bring, such as PostgreSQL, Redis, bbolt or RocksDB. Each node has a
// database of its own. You implement the four methods of [Backend] and the two of [Bookmarker]. The package orders the
// changes, sends them to the other replicas, and copies partitions. docs/own-storage.md shows a whole store.
//
// Suppose that node-2 is the primary of the key "color", with followers on node-1 and node-3:
//
//  1. A route brings a request to node-2, whose handler calls [Store.Write].
//  2. Node-2 passes the change to Apply, together with the others that are waiting.
//  3. It numbers the change, and sends it to both followers. They pass it to Apply in that order, unless they know a
//     newer primary.
//  4. Write returns when both have replied. A follower that fails is out, as long as two replicas remain.
//
// When node-3 returns, it tells node-2 the number of its last change. Node-2 keeps its latest changes in memory, and
// sends only those that node-3 has missed. That is a catch-up. If that is not safe, node-3 copies the partition,
// with Save and Load: after a long absence or a loss of data, or if it may have a change that node-2 lacks.
// A restarted node can catch up only if its backend is a [Bookmarker]. After a crash it can do so only in the
// partitions that have kept their primary.
//
// No acknowledged write is lost while one in-sync replica keeps its data. But the package keeps no log, so a
// write that has failed may be on only some replicas. The primary then lets each follower that differs catch up or
// copy, as soon as the partition can spare it. A failed write can vanish until then, but not once [Store.Read] has
// returned it, unless the primary has crashed since the write. If that is too weak, or a rule spans several keys,
// use package replica/statemachine.
package store
