package raftstore

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestStorageError_FullDiskNeverAdvisesWipe(t *testing.T) {
	unwrapped := fmt.Errorf("file resize error: %s", syscall.ENOSPC.Error())
	for _, cause := range []error{syscall.ENOSPC, syscall.EDQUOT, unwrapped} {
		for _, err := range []error{new(disk).wrapFailure("write", cause), openError(logFile, cause)} {
			if text := err.Error(); strings.Contains(text, "wipe") || !strings.Contains(text, freeSpaceAdvice) {
				t.Errorf("got %q, want the advice to free space", text)
			}
		}
	}
}

func TestStorageError_NewerLogNeverAdvisesWipe(t *testing.T) {
	err := withAdvice(version.Only(logFormat).Check("the log has format version", logFormat+1))
	if !errors.Is(err, topology.ErrIncompatibleVersion) || strings.Contains(err.Error(), "wipe") {
		t.Errorf("got %q, want ErrIncompatibleVersion without the advice to wipe", err)
	}
}

func TestSetDiskStuck_DetectsStallSooner(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, stores := newFaultyCluster(t)
		leader := c.leader()
		gate := make(chan struct{})
		defer close(gate)
		stores[leader].stall.Store(&gate)
		go func() { _, _ = c.commitName(leader, "stalled") }()
		time.Sleep(2 * stuckStallTimeout)
		for _, stuck := range []bool{false, true, false} {
			leader.store.SetDiskStuck(stuck)
			if healthy := leader.store.Healthy(); healthy == stuck {
				t.Errorf("SetDiskStuck(%t): Healthy = %t", stuck, healthy)
			}
		}
	})
}
