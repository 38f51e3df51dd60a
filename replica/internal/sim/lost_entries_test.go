package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// A primary sends an entry before its own log has it. If it crashes then, only its successor commits the entry.
func TestLostEntries_AreNotReportedForAnEntryThatTheNextPrimaryHasCommitted(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.keepRoles = true
		first, second, third := s.machines[0], s.machines[1], s.machines[2]
		s.run(func(c *client) { c.set(s.plainKey(0), protocol.NoTTL) })
		first.logStuck = s.now + 50*ms
		s.spawn(func(c *client) { c.set(s.plainKey(1), protocol.NoTTL) })
		s.runFor(5 * ms)

		// The third node learns of the commit before it learns of the failover, and before the next entry is committed.
		second.logStuck = s.now + 30*ms
		third.staleUntil = s.now + 15*ms
		s.crashAndFail(first)
		s.runFor(200 * ms)
		s.transferRole(s.topology.Partitions[0], third.id)
		s.await("the third primary", time.Second, func() bool { return s.topology.Partitions[0].Primary == third.id })
		first.boot()
	})
}
