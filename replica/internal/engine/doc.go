// Package engine is the state machine of one node's table partitions. It is deterministic: it has no goroutines, clock,
// disk or network. Package server drives it in production, and package sim drives it in the simulator.
//
// # Two halves
//
// Suppose a caller sets a key with a condition, and this node is the primary:
//
//  1. Package tablestate checks the condition, and turns the request into a log entry that says "put these bytes".
//  2. Package replication writes the entry to the log, sends it to the followers, commits it, and applies it.
//  3. Replication reports that storage has applied the entry, and tablestate completes the request.
//
// The entry holds effects, so replication need not know what a request means, and never imports tablestate. An
// [Engine] only connects the two. Read the half that you want to change.
//
// # Driving the engine
//
// The driver calls the methods of the engine and of its halves one at a time. It calls Advance before each input, and
// TakeEffects after one or more inputs, and both at Effects.WakeAt. Requests go to Engine.Tables, and return in
// Effects.Completed. All slow work belongs to Engine.Replication, which returns it, and the driver reports the result:
//
//	work                     started by             result
//	write the log            NextLogBatch           LogWritten
//	apply entries            NextStorageBatch       StorageWritten
//	send messages            AppendMessages         Receive, on the other node
//	read storage             Effects.Lookups        LookupDone
//	flush storage            Effects.Flush          Flushed
//	send a snapshot          Effects.Snapshots      SnapshotSent; OfferSnapshot on the other node
//	install a snapshot       Effects.Installs       SnapshotInstalled
//	delete a replica         Effects.Drops          SpanDeleted, Dropped
//	hash a range             Effects.Checksums      ChecksumDone
//	replace a damaged span   Effects.Patch          PatchDone
//	look for damage          Effects.Verifications  SetDamage, then Verified, of Repairs
//	use the catch-up log     Effects.CatchUpTasks   the task's Finish
//	look for late replicas   Effects.CheckLag       Check, of Lag
//	report a slow copy       Effects.Requests       SetTopology
//	change the in-sync set   Effects.Requests       SetTopology
//
// The driver pulls the first three when it is ready for them. Work therefore forms batches under load,
// and a slow disk or peer causes no queue. If log or storage work fails, the driver discards the engine.
// Damaged data is not such a failure.
//
// One mutex in the driver serializes the inputs. An event loop would give the same guarantee, but add two goroutine
// switches to every request. The partitions of a node share one engine and one log, so that one disk sync serves them
// all. The cost is that the engine uses at most one core. In a profile with 512 writers, it has a quarter of the node's
// CPU time. The storage writer and the goroutine that drains the effects are serial too, and have a fifth each.
//
// The driver also measures the disk. [DiskMeasurement.Report] decides when the cluster must learn the result.
package engine
