// Package attack is internal to ClusterKit, and may change with any release. It plays what
// docs/security.md says that somebody can do at worst: real nodes on hosts of their own, and
// beside them hosts of people who have nothing, a gossip key, a certificate, or an account on
// a node's machine. It has tests alone, one file per rule, and `make attack` runs them; each
// asks for harmless things, and fails when they are granted.
//
// A test begins with secured or open, which form a cluster, takes a host by
// stranger, and speaks from there by Host.Dial.
package attack
