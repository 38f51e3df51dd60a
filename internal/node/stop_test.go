package node

import (
	"fmt"
	"testing"
)

func TestStop_ReleasesLeaseBeforeHooksUnlessAlone(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				node := sim.cluster(t, size)[size-1]
				m := node.member.Load()
				cancelHooks := m.cancelHooks
				var hadLease, wasActive bool
				m.cancelHooks = func() {
					hadLease = node.member.hasQuorum()
					wasActive = m.isRegistered(m.store.Topology())
					cancelHooks()
				}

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
