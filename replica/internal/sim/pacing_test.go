package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// Only n2 paces its storage. The writers avoid its primaries, so nothing but its full log slows them down.
func TestPacedFollower_SlowsTheWritersAndStaysInSync(t *testing.T) {
	for _, test := range []struct {
		partitions int
		pause      time.Duration
	}{{1, 20 * ms}, {1, 800 * ms}, {12, 80 * ms}, {12, 800 * ms}} {
		t.Run(fmt.Sprint(test.partitions, "-", test.pause), func(t *testing.T) {
			o := threeNodes()
			o.partitions, o.plainKeys, o.segmentBytes = test.partitions, 128, 64<<10
			scenario(t, o, func(s *simulation) {
				paced := s.machines[2]
				paced.storagePause = test.pause
				for partition, p := range s.topology.Partitions {
					s.spawn(func(c *client) {
						for p.Primary != paced.id && !c.stopping {
							c.mutate(protocol.Mutation{Key: s.keys[s.keyIn(partition)], Value: make([]byte, 1000)})
							c.sleep(5 * ms)
						}
					})
				}
				s.await("a full log", 2*time.Second, func() bool {
					return paced.process.engine.Status().UnappliedBytes >= o.segmentBytes/2
				})
				s.requireUnchanged(5 * time.Second)

				paced.logStuck = s.now + 5*time.Second
				s.await("the eviction for a real fault", 3*time.Second, func() bool { return !s.isInSync("n2") })
				paced.storagePause = 0
			})
		})
	}
}
