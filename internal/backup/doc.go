// Package backup takes, verifies and restores the backups of a cluster, through the HTTP API of its nodes.
//
// [Take] writes one file, and [Follow] keeps an archive from which any moment can be restored. [Verify] checks a file
// without a cluster. A restore has two steps: [Prepare] or [PrepareMoment] makes all checks and changes nothing, and
// [Restoration.Run] then writes.
//
// The functions print nothing. They report their progress to a callback, and return what a command should show. Package
// archive has the files and the decisions of an archive, and package revert takes back single changes. The nodes' half
// is in replica/internal/backup and in package store.
package backup
