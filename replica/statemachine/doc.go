// Package statemachine shards and replicates a storage engine that you bring, such as SQLite, a search index or a map.
//
// You write a [Machine]: the state of one partition, which changes only by applying commands. ClusterKit runs one on
// each replica of each partition, and gives all replicas of a partition the same commands in the same order:
//
//	ledgers := statemachine.New(ck, "ledger", openLedger)
//	balances := statemachine.NewQuery(ledgers, "balance", readBalance)
//	receipt, err := ledgers.Propose(ctx, "alice", Deposit{Amount: 100}) // on any node
//	balance, err := balances.Ask(ctx, "alice", struct{}{})              // on any node
//
// Suppose that alice's partition is on node-1, node-2 and node-3. Propose sends the deposit to node-1, the primary,
// which writes it to a log on all three disks. Each node then calls Apply on its own ledger, and node-1 returns the
// result. If node-1 crashes now, node-2 takes over with the same balance. If node-1 restarts, it replays the commands
// that it has missed. If node-4 joins, it receives a snapshot, and replays the rest.
//
// The log is a table of package replica, so a command is as durable as a write to a table, and the errors are the
// same. The machine therefore need not sync each command. ClusterKit trims the log only below what every in-sync
// replica has made durable.
//
// # Apply must be deterministic
//
// The replicas stay equal only if the result and the effect of Apply depend on nothing but the state and the command.
// Take the time from [Command.Time], and put random numbers and the responses of other services into the command.
// Do not depend on the order of a Go map, or on where a batch ends.
//
// # When a machine fails
//
// A command that the application refuses, such as an overdraft, is not a failure: return that in the result. An error
// or a panic of Apply means that this replica could not do what the others do. ClusterKit closes the machine, moves the
// primary role to another replica, and opens the machine again a second later. It never skips a command.
//
// If a command fails on every replica, the machine of that partition stops, and its calls fail with ErrStopped.
// Deploy a build that can apply the command, which loses nothing. Or run "clusterkit machine skip", which skips only
// that command. Each replica logs the command's key, so that you can find its caller. docs/problems.md#machine_stopped
// has the steps, and docs/state-machines.md is a guide to the package.
//
// Package [github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest] checks a machine in an ordinary test.
package statemachine
