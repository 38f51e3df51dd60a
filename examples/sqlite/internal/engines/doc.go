// Package engines has only tests. They run the ledger on two real storage engines, SQLite and badger, through joins,
// restarts, kills and a split, and then compare all replicas.
//
// The tests send random changes to a ledger, and compare the replicas with those that were acknowledged. Each tenant
// has one client, which repeats a change until it is acknowledged. The client therefore knows the only correct result
// of every change, and the only correct rows at the end.
package engines
