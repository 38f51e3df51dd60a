// Package format defines the bytes of tables: the keys and records in storage, and the entries of the log. Both halves
// of the engine use it. It is pure.
//
// Suppose a caller stores "alice" in the table "users" with a TTL of one minute, and the name hashes to the bucket with
// the ordinal 5. The primary builds one entry with two changes:
//
//	put  0005 04 <deadline> 02 users NUL alice    an empty value: the key of the expiry index
//	put  0005 02 users NUL alice                  the Record: revision, deadline, TTL and value
//
// An entry thus holds effects, and not the request. [ApplyEntry] writes these bytes on each replica whatever it has
// stored, so replication need not know what the write meant, and applying an entry twice does no harm. The same
// storage batch stores the partition's [AppliedState], which says where in the log the replica is.
//
// A [Layout] orders the buckets so that each partition is one span of keys. Golden files freeze these bytes;
// .github/CONTRIBUTING.md says how to change a format.
package format
