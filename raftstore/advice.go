package raftstore

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// freeSpaceAdvice is appended to the errors that report a full disk.
const freeSpaceAdvice = "the disk is full: free some space, keep the DataDir, and start the node again"

// isDiskFull reports whether an error or a panic value was caused by a lack of disk space.
func isDiskFull(failure any) bool {
	return fsutil.IsDiskFull(fmt.Errorf("%v", failure))
}

// adviceFor returns the fix for a storage failure, which is an error or a panic value.
func adviceFor(failure any) string {
	if isDiskFull(failure) {
		return freeSpaceAdvice
	}
	return wipeAdvice
}
