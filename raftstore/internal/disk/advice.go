package disk

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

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
	// bbolt and Raft format the errors of system calls without wrapping them.
	isCause := func(errno syscall.Errno) bool { return strings.Contains(fmt.Sprint(failure), errno.Error()) }
	if slices.ContainsFunc(hostErrors, isCause) {
		return "the host lacks resources or denies access: correct that, keep the DataDir, and start the node again"
	}
	return ReplaceAdvice
}

// hostErrors say nothing about the content of a file, and may end by themselves.
//
//nolint:forbidigo // Windows has other errors for these faults, which then get the conditional ReplaceAdvice.
var hostErrors = []syscall.Errno{
	syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EACCES, syscall.EPERM, syscall.EROFS,
}

// ReplaceAdvice is appended to the errors that report corrupt storage on a node that can rejoin its cluster. The
// same fault may have struck all nodes, so it has a condition.
const ReplaceAdvice = "stop this node and check its disk; if the error remains, and the other nodes serve all " +
	"partitions, " + moveAsideAdvice

// moveAsideAdvice is the way to give up a DataDir. No error advises deleting one, because it may hold the last copy of
// an acknowledged write.
const moveAsideAdvice = "move the whole DataDir aside and keep it, to join as a new node"

// KeepAdvice is appended to the errors that report corrupt storage during a recovery. The DataDir may be the
// last copy of the cluster's state, so the operator must not replace it.
const KeepAdvice = "keep this DataDir as it is, and recover another survivor, or restore a copy of it"
