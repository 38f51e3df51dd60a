// Package engines has only tests. They run the ledger on two real storage engines, SQLite and badger, through joins,
// restarts, kills and a split, and then compare all replicas.
package engines
