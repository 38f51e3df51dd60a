// Package recovery reads and recovers the Raft state in the DataDir of a stopped node. It is not public API, and may
// change in any release. Only the commands "clusterkit inspect", "clusterkit recover" and "clusterkit repair-topology"
// use it, so a node does not link it.
//
// Suppose that node-1 and node-2 of three voters are permanently lost, so node-3 cannot win an election. [OpenStopped]
// reads the DataDir of node-3, and [StoredState.PlanRecovery] shows what a recovery would leave offline.
// [StoppedStore.Recover] then replaces the Raft configuration with one that lists only node-3.
//
// The tests that need a DataDir are in package raftstore, which can run a cluster before and after the recovery.
package recovery
