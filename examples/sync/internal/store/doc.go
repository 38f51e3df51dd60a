// Package store keeps versioned records in pebble, grouped by partition. The sync example stores
// its registers here.
//
// The highest version of a key wins: a write that is not newer than the stored record has no
// effect. Records can therefore arrive more than once and in any order. A delete leaves a
// tombstone, so that a delayed older write cannot bring the key back.
//
// A write has two steps. Apply makes the record visible and returns immediately. Commit.Wait
// returns when the record is on disk, where it survives kill -9 and power failure. Concurrent
// commits share one fsync of the write-ahead log (group commit).
//
// The store does not know about nodes or topologies. Its callers decide which writes are allowed.
package store
