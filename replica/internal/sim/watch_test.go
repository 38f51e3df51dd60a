package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// flood writes four times RetainBytes to a key.
func (c *client) flood(key protocol.Key) {
	for range 32 {
		response := c.mutate(protocol.Mutation{Key: key, Value: make([]byte, c.retainBytes/8)})
		c.requireStatus("a write", response, protocol.StatusOK)
	}
}

// checkChangeFeed compares each response with the committed history.
func TestWatch_OutlastsAnotherTableThroughFailoverAndSplit(t *testing.T) {
	o := threeNodes()
	o.retainBytes = 16 << 10
	scenario(t, o, func(s *simulation) {
		for _, tag := range tags {
			quiet := s.keyIndexes[protocol.Key{Table: otherTable, Name: tag + "0"}]
			request := protocol.Request{Op: protocol.OpChanges, Range: protocol.Range{Table: otherTable}, NoWait: true}
			s.run(func(c *client) { request.After = c.get(quiet).Position })
			failOver := func() {
				s.restart(s.machines[0], time.Second)
				s.runFor(2 * time.Second)
			}
			split := func() { s.await("a split to start", time.Second, s.split) }
			for _, fault := range []func(){failOver, split} {
				s.run(func(c *client) {
					c.set(quiet, protocol.NoTTL)
					c.flood(protocol.Key{Table: mainTable, Name: tag + "0"})
				})
				fault()
				s.await("the cluster to heal", 5*time.Second, s.isHealthy)
			}
			s.run(func(c *client) {
				response := c.read(quiet, request)
				if response.Status != protocol.StatusOK || len(response.Records) != 2 {
					s.failf("the watch of the quiet table gets %+v, want both changes", response)
				}
				request.Range.Table = mainTable
				s.requireStatus("the watch of the busy table", c.read(quiet, request), protocol.StatusCompacted)
			})
		}
	})
}

func TestIdleWatch_ContinuesOnAPrimaryThatStartedFromASnapshot(t *testing.T) {
	o := threeNodes()
	o.nodes = 4
	o.retainBytes = 16 << 10
	scenario(t, o, func(s *simulation) {
		quiet := s.keyIndexes[protocol.Key{Table: otherTable, Name: "{a}0"}]
		notified := false
		s.spawn(func(c *client) {
			c.timeout = time.Minute
			request := protocol.Request{Op: protocol.OpChanges, Range: protocol.Range{Table: otherTable}}
			for !notified {
				response := c.read(quiet, request)
				s.requireStatus("the watch", response, protocol.StatusOK)
				request.After = response.Position
				notified = len(response.Records) > 0
			}
		})
		s.run(func(c *client) { c.flood(s.keys[s.plainKey(0)]) })
		s.moveReplica(s.topology.Partitions[0], "n0", "n3")
		s.await("the move", 5*time.Second, func() bool { return s.topology.Partitions[0].Primary == "n3" })
		s.run(func(c *client) { c.set(quiet, protocol.NoTTL) })
		s.await("the event", time.Second, func() bool { return notified })
	})
}
