// Package disk stores a node's Raft state in its DataDir: the [Identity], the [Log] and the [Snapshots].
//
// Raft is safe only if a node never forgets an entry or a vote that it has acknowledged. Suppose that node-1 and node-2
// have committed entry 100 without node-3, and that the log file of node-2 is then deleted. If node-2 started with an
// empty log, it would vote for node-3, and the cluster would lose entry 100. A node must therefore either have
// everything that it has acknowledged, or refuse to start. Entries that were committed before they arrived are the
// exception; see [Log.Defer].
//
// Checksums detect changed data, but not missing data. So each part of the DataDir also records what the next part must
// contain, and a starting node checks them in order:
//
//  1. [ReadIdentity] locks the DataDir. The identity records whether a log must exist.
//  2. [OpenLog] checks the structure of the log file. The log records the UUID of its owner, its last index, and the
//     index of the newest snapshot.
//  3. [OpenSnapshots] checks that a snapshot and the entries after it reach both indexes without a gap.
//
// No record becomes durable before the data that it requires. A crash can therefore leave surplus data, but never
// looks like a loss. The next start removes a half-created log file, an unfinished snapshot, the entries that a
// snapshot has replaced, and those of an interrupted truncation. The checks cannot detect an intact, older copy of the
// same node's files.
//
// While Raft runs, [Health] reports failed and stalled writes. Package raftstore/recovery opens the DataDir of a
// stopped node with [ReadExistingIdentity], [OpenFile] and [NewLog].
package disk
