// Package matrix runs every feature under every lifecycle event. It has only tests.
//
// A feature's own tests rarely try a blue/green deployment, or a node that returns with last week's disk. Most
// defects lie in such combinations. Each cell of the matrix therefore starts real nodes in virtual time, lets the
// cluster become more than a minute old, and plays one event while calls of one feature are in flight:
//
//	go test ./internal/systemtest/matrix -run 'TestMatrix/tables/blue-green' -v
//
// A row is an element of features, and a column is an element of events. An event knows nothing about a feature
// except through the fields of its row, so a new event runs for all rows. A cell that does not apply is skipped
// with the reason.
//
// # Checks
//
//   - No acknowledged write is lost while a disk in the cluster has it, and the cluster reports every loss.
//     The type ledger explains how the test knows which disks have a write.
//   - A planned change never removes the last copy, although copies are slow; the type copies explains how.
//   - A planned change fails no call, unless its event calls world.outage with the reason.
//   - A planned change suspends no node, except for one that its event has killed.
//   - The event has had its effect. For example, a drained node has no replicas.
//   - Every error of a call matches at most one outcome. If it denies an effect, the write is not stored.
//   - The replicas end equal, and a state machine applies no command twice.
//   - Concurrent calls of a method take effect once, and one that fails leaves no trace.
//   - After a planned change, no owner serves before its predecessor has saved its state in memory.
//   - An item of a function runs at most once, after the earlier ones of its key. A query covers each partition once.
//   - A state loses only the last interval of a primary that fails, and what one that is cut off adds to it. If no copy
//     is left, OnLoss reports that.
//   - A faulty build of a state machine halts its rollout, and its rollback needs no operator.
//   - A query of all partitions finds each acknowledged key exactly once, or fails.
//   - The newest moment of "clusterkit backup --follow" equals a new backup. The archiver notices every loss. It starts
//     again only after a loss, a split, a drop or a restore, and skips entries only if no in-sync replica has them.
//   - No Write or Read runs on a store before its hook has promoted it.
//   - Package store never overlaps two changes of a partition, and drops the partitions that a node has given up.
//   - A job or a lock has one holder, and its tokens rise. A failure that leaves a quorum interrupts none elsewhere.
//   - With a quorum, all partitions accept calls again within recoveryLimit, and without an operator.
//   - A node does not report "healthy" while its calls fail, and GET /failovers does not understate an outage.
//   - The alert rules page someone when calls keep failing or data is lost, and at no other time; see TestAlerts.
//
// # Short and long runs
//
// With -short, as in CI, each event plays once, on the cluster size that suits it. The cells that find the known
// defects of TestMutations run too. Otherwise each cell runs on one, two, three and five nodes, and TestSequences plays
// random sequences of events. A failure prints the command that plays the same events again. The seed does not
// determine the order of goroutines or the random timeouts of Raft, so a failure may take several runs to recur.
// The flag -logs prints the logs of the nodes. The flag -lease sets their Failover.MinLease, and "make test-long" runs
// everything with both the default and the shortest lease. The flag -state-mib sets the size for TestLargeStates.
package matrix
