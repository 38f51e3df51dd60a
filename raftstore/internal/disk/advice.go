package disk

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// freeSpaceAdvice is appended to the errors that report a full disk.
const freeSpaceAdvice = "the disk is full: free some space, keep the DataDir, and start the node again"

// isDiskFull reports whether an error or a panic value was caused by a lack of disk space.
func isDiskFull(failure any) bool {
	return fsutil.IsDiskFull(fmt.Errorf("%v", failure))
}

// withAdvice adds the fix to an error from opening the log.
func withAdvice(err error) error {
	if errors.Is(err, version.ErrIncompatible) {
		return incompatibleError("%w, and keep the DataDir", err)
	}
	return fmt.Errorf("%w: %s", err, AdviceFor(err))
}

// AdviceFor returns the fix for a storage failure, which is an error or a panic value.
func AdviceFor(failure any) string {
	if isDiskFull(failure) {
		return freeSpaceAdvice
	}
	return WipeAdvice
}

// WipeAdvice is appended to the errors that report corrupt storage on a node that can rejoin its cluster.
const WipeAdvice = "stop this node, check its disk, and wipe the whole DataDir to rejoin as a new node"

// KeepAdvice is appended to the errors that report corrupt storage during a recovery. The DataDir may be the
// last copy of the cluster's state, so the operator must not wipe it.
const KeepAdvice = "keep this DataDir as it is, and recover another survivor, or restore a copy of it"
