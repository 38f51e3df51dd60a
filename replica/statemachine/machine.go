package statemachine

import "time"

// Command is one element of a partition's log.
type Command[C any] struct {
	// Index is higher than that of every earlier command of the partition, and is never 0. Indexes have gaps, and need
	// 63 bits.
	Index uint64
	// Time is the wall clock of the primary that has accepted the command, in UTC. It is the same on all replicas and
	// in a replay. Like any wall clock it can go back, for example after a failover.
	Time time.Time
	// Version is the machine's version at this place in the log, from 1 on. It is the same on all replicas and in a
	// replay, so a build may change what a command does from some version on. See WithVersion.
	Version int
	// Key and Value are the arguments of Propose. The machine owns Value.
	Key   string
	Value C
}

// Machine is the state of one partition on one node. C is the type of its commands, and R that of their results.
// It must also implement [Checksummer], unless it is declared with [WithoutChecksum]. It may implement [Syncer],
// [Batcher], [Migrator] and [Pruner].
//
// ClusterKit calls the methods one at a time, and without [WithConcurrentReads] never during a read. A machine
// therefore needs no lock, except for what the save function of Snapshot uses.
// After an error or a panic, ClusterKit calls only Close.
type Machine[C, R any] interface {
	// Applied returns the Index of the last command in the state, or 0 for a new one. ClusterKit calls it after open,
	// and continues with the next command.
	Applied() (uint64, error)
	// Apply changes the state, and records the command's Index in it. A machine with Sync must store the two
	// atomically, for example in one transaction. ClusterKit encodes the result before it calls another method.
	//
	// A rejected command is a result. Return an error only if this replica cannot apply the command, because its
	// storage has failed or its build does not know the command.
	Apply(Command[C]) (R, error)
	// Snapshot returns a function that writes the state into the empty directory dir, so that the open function of New
	// can open it there. The files must be regular ones, and nothing may change them later. ClusterKit syncs them.
	//
	// Commands wait for Snapshot, but not for save, which runs once on another goroutine. A map therefore clones itself
	// in Snapshot, and a database starts its own backup in save. The snapshot may include later commands, as long as
	// Applied finds the last of them. Several save functions may run at a time. Close waits for all.
	Snapshot() (save func(dir string) error)
	// Close releases the machine's files and goroutines. It need not sync.
	Close() error
}

// Syncer is a Machine that keeps its state in its directory, and recovers from a crash by itself, as a database does.
// ClusterKit opens the same directory after a restart, and takes a snapshot only for another node or a backup.
//
// Without Sync, a machine counts as living in memory. ClusterKit then saves a snapshot whenever the log has grown as
// large as the last one, and opens a copy of that after a restart. Leave memory for the clone of Snapshot, and for a
// second machine while ClusterKit checks a snapshot.
type Syncer interface {
	// Sync makes every applied command survive a power failure. ClusterKit calls it after each MiB of commands, and at
	// most a minute after a command. A power failure may undo later commands, but only whole ones, and from the end.
	Sync() error
}

// Batcher is a Machine that applies several commands in one transaction, which is often ten times faster.
type Batcher interface {
	// Batch begins a transaction, calls apply, and commits. apply calls Apply for the commands that are waiting: at
	// least one, and then more for up to 20 ms. If it returns an error or panics, Batch must roll back. Batch may call
	// apply again after a rollback.
	//
	// The replicas form different batches, so neither a result nor the state may depend on them. In SQL, give each
	// command a savepoint, and check deferred foreign keys before you release it. A rejected command then undoes only
	// its own changes, and cannot fail the commit on every replica.
	Batch(apply func() error) error
}

// Migrator is a Machine whose state changes with its version, for example by a new column. Never make such a change
// while opening, because the old build must still be able to read the state. See [WithVersion].
type Migrator interface {
	// Migrate changes a state of version-1 into one of version. All replicas call it between the same two commands,
	// once for each version from 2 on, also for a new partition. It must be deterministic, and must not change Applied.
	//
	// Migrate runs outside Batch, on a copy of the state. ClusterKit records the version, and keeps the copy only if it
	// then opens, so an error, a panic or a crash loses nothing. The partition serves no calls in the meantime.
	// Migrate counts as hanging after 720 times WithApplyTimeout, which is an hour by default.
	Migrate(version int) error
}

// Pruner is a Machine that can be split. Without it, "clusterkit split" is refused. A split needs room on disk for
// another copy of the state, or for at least three without Sync.
type Pruner interface {
	// Prune deletes the data of each key for which keep is false. After a split, both halves start as copies of the
	// whole state, and call it. It must be deterministic, must not change Applied, and may be repeated after a crash.
	Prune(keep func(key string) bool) error
}

// Checksummer is a Machine whose states ClusterKit can compare, which it does before a replica serves under a new
// binary, after a migration or a result that differs, and in "clusterkit verify". See also [WithChecksumVersion].
//
// A node with a new binary compares one partition at a time. With 16 partitions that take 3 s each, it is ready 48 s
// later, so give your rollout that time. A change of configuration does not count as a new binary.
type Checksummer interface {
	// Checksum returns a hash of the logical state, such as the sorted rows. It must not depend on the layout of files.
	// ClusterKit calls it on a machine that it has opened from a snapshot, and on the running one in a graceful stop,
	// so commands do not wait. All builds should return the same for one state, before and after it is saved.
	// An error that other replicas do not have replaces the state.
	// It may take 120 times the limit of WithApplyTimeout.
	Checksum() (uint64, error)
}
