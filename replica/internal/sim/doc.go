// Package sim tests the table engine in a deterministic simulation. It contains only tests.
//
// A history runs real engines and the real control-plane state machine on simulated disks, networks and
// clocks. One event runs at a time, and all choices come from one seed, so a seed replays exactly:
//
//	go test ./replica/internal/sim -run TestHistories -args -seeds 10000
//	go test ./replica/internal/sim -v -run TestHistories_Keep -args -seed 42
//
// The simulated store loses unflushed batches in a crash, and has bad blocks that it may quarantine. One test makes the
// same calls on it and on a real store, and compares the results.
//
// # Stories
//
// The scripts in testdata/scripts tell what the engine does in one situation each, such as a failover with a write in
// flight, event by event and with the reasons. They are the easiest way into the engine: start with write.txt.
// TestScripts describes their commands. A script has fixed latencies, so it tells the same story with every seed.
// After a deliberate change of behavior, rewrite the events, and check that the comments are still true:
//
//	go test ./replica/internal/sim -run TestScripts -update
//
// # Checks
//
// The simulator records every entry that any replica applies, and decodes it with its own decoder. This
// gives it the committed history of each partition, and the state of all keys after each entry.
//
// Each new entry must continue that history, and must be exactly what a client has asked for. Its
// conditions and reads must hold in the preceding state, so transactions are serializable in log order.
// Each response must match a state that is no older than anything that was revealed before the request
// arrived. Together these rules imply linearizability, without a search for an order.
//
// No request may wait on a node that has nothing left to do for it, and no watch on a primary without a lease.
//
// After the faults end, the cluster must heal, accept writes, expire its keys and release its memory, and
// the replicas must be equal.
package sim
