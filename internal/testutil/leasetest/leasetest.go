// Package leasetest repeats a test with the shortest lease, because no guarantee may depend on the lease's duration.
package leasetest

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// Each runs test in two subtests, with the default and the lowest value of Failover.MinLease. It does not call
// t.Parallel.
func Each(t *testing.T, test func(t *testing.T, minLease time.Duration)) {
	t.Helper()
	t.Run("default-lease", func(t *testing.T) { test(t, lease.DefaultDuration) })
	t.Run("shortest-lease", func(t *testing.T) { test(t, lease.MinDuration) })
}
