package clustertest

import "time"

// tableControls has the methods of a node's tables that only tests use. The interface lets this package control
// tables without importing them, so a test of a program without tables does not link pebble.
type tableControls interface {
	// AdjustForTests makes the service open faster and ignore the load of the machine. The service adds the result
	// of wallClockOffset, which must not block, to the wall clock of TTLs. build replaces the hash of the binary.
	// Call it before Open.
	AdjustForTests(wallClockOffset func() time.Duration, build uint64)
	// AdvanceClock adds d to the clock of a partition. ok is false if this node cannot append to the partition's
	// log. Otherwise committed reports whether the new time would survive a failover.
	AdvanceClock(partition int, d time.Duration) (committed func() bool, ok bool)
}
