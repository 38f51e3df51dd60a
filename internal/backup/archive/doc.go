// Package archive writes and reads the directory of "clusterkit backup --follow".
//
// Suppose that the archiver takes a full backup from 3:00 to 3:05. All the while, it asks the primaries once a second
// for the entries that their logs have gained, and appends each such [Round] to a file. To restore 14:03:07, the CLI
// merges that backup with the entries up to that time, and gets an ordinary backup. The directory looks like this:
//
//	20270104T030000Z-5c1f09aa.backup.gz       a full backup, which "clusterkit restore" also takes by itself
//	20270104T030000Z-91b2e4d7.changes         the rounds of one minute
//	20270104T091500Z-0d7c33be.partitions.gz   a backup of the partitions that have had a gap
//	20270104T140300Z-e8a41c62.changes.open    the rounds of this minute
//
// Each file of changes starts with the archiver's [State], and names its predecessor. The archiver can thus continue
// from its last file alone, and a reader notices a missing one. Archives may also share a directory, as they do in a
// bucket after the archiver has lost its disk.
//
// # When a write has happened
//
// A log entry has no wall time, and the clocks of the nodes may differ. But it has its partition's clock, which never
// runs faster than real time. If the archiver gets an entry at 14:03:10, and that clock has advanced by 4 s since the
// entry, the write began at 14:03:06 or earlier. That is the entry's time in the archive, so a restore never has a
// write that began after its moment. It holds however late the archiver comes, so its own restart causes no gap.
//
// The time is late by as long as the clock has stood still, which is about 0.5 s if a host is lost. The previous
// round gives the opposite bound. Where the two are more than [MaxLoss] apart, the archive has a gap.
//
// # Gaps
//
// The other gaps come from changes that the archiver cannot get, and each has a [Scope]. If no replica has the entries
// of a partition any more, or it has lost writes, the archiver exports that partition again. After a restore it takes a
// new full backup, and until that has ended, only the restored tables have a gap. A drop needs no export. Only a split
// affects everything, and so does any of these events if a node of release 0.1.0 reports it.
//
// # Files
//
// The decisions need no I/O: response.go makes a round, and state.go applies it, with source.go for the exports,
// fault.go for the scopes, and span.go for the times. writer.go and file.go store the results. index.go and timeline.go
// find the periods that can be restored, and merge.go restores a moment. row_change.go lists the changes of a period,
// from the rounds that run.go selects and the old rows in row_copy.go.
package archive
