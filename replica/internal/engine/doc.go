// Package engine is the state machine of one node's table partitions. It is deterministic: it has no
// goroutines, clock, disk or network. Package server drives it in production, and package sim drives
// it in the simulator.
//
// # Driving the engine
//
// The driver calls the methods one at a time. It calls Advance before each input, and TakeEffects after
// one or more inputs. The engine starts slow work by returning it, and the driver reports the result:
//
//	work                     started by             result
//	write the log            NextLogBatch           LogWritten
//	apply entries            NextStorageBatch       StorageWritten
//	send messages            AppendMessages         Receive, on the other node
//	read storage             Effects.Lookups        LookupDone
//	flush storage            Effects.Flush          Flushed
//	send a snapshot          Effects.Snapshots      SnapshotSent; OfferSnapshot on the other node
//	install a snapshot       Effects.Installs       SnapshotInstalled
//	delete a replica         Effects.Drops          Dropped
//	change the in-sync set   Effects.Memberships    SetTopology
//
// The driver pulls the first three when it is ready for them. Work therefore forms batches under load,
// and a slow disk or peer causes no queue. If log or storage work fails, the driver discards the engine.
//
// # Life of a write
//
// The primary admits the write when its partition has room, and looks up the records that it depends
// on. It evaluates the write against those records and against the overlay, which holds the effects of
// the entries that storage may not have yet. It appends the resulting puts and deletes to the log as
// one entry. Every replica applies committed entries without making any decision. The primary responds
// when it has applied the entry. Storage therefore holds only committed data, and holds every
// acknowledged write.
//
// # Durability
//
// Storage has no log of its own. Each storage batch includes the position of its last entry, and
// Recover replays the shared log from there. The log has two segments. When one is full, the engine
// starts the other with all unapplied entries and flushes storage. After the flush it may overwrite
// the first segment.
package engine
