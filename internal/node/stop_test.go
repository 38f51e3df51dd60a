package node_test

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
)

func TestStop_ReleasesLeaseBeforeHooksUnlessAlone(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				node := c.form(size)[size-1]
				record := node.Record()
				var hadLease, wasActive bool
				node.BeforeHooksStop(func() {
					hadLease = node.Leases().HasQuorum()
					wasActive = membership.IsRegistered(node.Store().Topology(), &record)
				})

				if err := node.Stop(); err != nil {
					t.Error(err)
				}

				if want := size == 1; hadLease != want || !wasActive {
					t.Errorf("when the hooks stopped: lease %t, active %t; want %t, true", hadLease, wasActive, want)
				}
			})
		})
	}
}
