// Package rowcache keeps recently read records of tables in memory, with the empty ranges between them. It is pure, and
// not safe for concurrent use. Package tablestate decides when a row may be added or used.
//
// Suppose a queue has deleted its jobs 1 to 9,000, and a scan for its head finds job 9,001. In storage, that scan
// steps over 9,000 deleted keys. The cache remembers the result in two rows:
//
//	"jobs/"      absent; no record until "jobs/9001"
//	"jobs/9001"  the record; no record until "jobs/9002"
//
// The next scan follows the rows and reads no storage. When job 9,001 is deleted, [Set.Apply] merges its row into the
// first one, so the deleted keys still take one row. The cache of ScyllaDB works in the same way.
//
// A node has one [Cache], which limits the memory, and one [Set] for each partition.
package rowcache
