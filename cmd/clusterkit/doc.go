// Command clusterkit administers a ClusterKit cluster. It shows and changes the cluster's state
// and its tables, issues certificates, and recovers a cluster that has permanently lost its Raft quorum.
//
// Most commands call the HTTP API of any node, and are safe to retry if their outcome is unknown.
// The inspect and recover commands instead open the data directory of a stopped node. They take
// the same file lock as a running node.
//
// The node's address comes from --addr, then from the environment variable
// CLUSTERKIT_ADDR, and defaults to localhost:8080.
//
// The exit status is 0 on success, 1 if the operation failed or was rejected, and 2 for a usage
// error. "status --check" exits with 0 for a healthy cluster, 1 for a degraded one, and otherwise 2.
// Results go to standard output. Progress, warnings and errors go to standard error.
package main
