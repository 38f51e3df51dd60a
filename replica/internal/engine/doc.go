// Package engine is the state machine of one node's table partitions. It is deterministic: it has no
// goroutines, clock, disk or network. Package server drives it in production, and package sim drives
// it in the simulator.
//
// # Driving the engine
//
// The driver calls the methods one at a time. It calls Advance before each input, and TakeEffects after
// one or more inputs, and both at Effects.WakeAt.
// The engine starts slow work by returning it, and the driver reports the result:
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
//	look for damage          Effects.Verifications  SetDamage, then Verified
//	use the archive          Effects.CatchUpTasks   CatchUpTaskDone
//	report a slow copy       Effects.CopyReports    SetTopology
//	change the in-sync set   Effects.Memberships    SetTopology
//
// The driver pulls the first three when it is ready for them. Work therefore forms batches under load,
// and a slow disk or peer causes no queue. If log or storage work fails, the driver discards the engine.
// Damaged data is not such a failure.
//
// # Overviews
//
// Each mechanism has one overview next to its code. docs/design/tables.md records why it was chosen.
//
//	write pipeline       primary.go     log rotation             wal.go
//	backpressure         admission.go   catch-up and snapshots   snapshot.go
//	overlay              overlay.go     slow replicas            health.go
//	retry receipts       receipts.go    expiry                   expiry.go, deadline.go
//	read validation      write.go       watches                  watch.go
//	advisory key locks   keylocks.go    splits                   topology.go
//	comparing replicas   compare.go     scrub schedule           scrub.go
//	damage               damage.go      repair                   repair.go
//	catch-up log         archive.go     progress of copies       progress.go
//	checkpoints          checkpoint.go  lost spans               lost.go
//	watch history        history.go     priority                 priority.go
//	dropped tables       clear.go       their expiry index       purge.go
//	group commit         groupcommit.go row cache                cache.go
package engine
