// Package attack tests the threat model in docs/security.md against real node processes. It contains
// only tests, and `scripts/test.sh attack` runs them.
//
// Each node runs in its own network namespace. The attacker is another host on the same network, or
// another OS user on a node's machine. A test attempts a harmless action that the attacker must not be
// allowed to perform, and fails if the action succeeds.
//
// A typical test runs through forBothCredentials, so once with a secret and once with an own authority. It calls
// startSecureCluster, adds a host with attackerHost, and connects from that host with Host.Dial.
package attack
