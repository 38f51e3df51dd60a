package store_test

import (
	"errors"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
)

// The cluster knows of a loss that came after the snapshot. The node finds that its volume is old during a start that
// the cluster refuses, and must still report that as a further loss.
func TestOldVolume_IsALossEvenIfItsNodeHasReportedALaterOne(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		generation := func() uint64 { return attach.Of(l.Node(0)).Topology().Node("node-1").StoreGeneration }
		l.fill("before")
		restore := l.snapshotVolume(1)
		for range 3 {
			l.stop(1)
			l.start(1)
			l.awaitHealth()
		}
		l.databases[1].Replace(memdb.Contents{})
		l.await("the node reports its empty database", time.Minute, func() bool { return generation() != 0 })
		l.awaitHealth()
		l.fill("after")
		reported := generation()

		l.stop(1)
		restore()
		l.databases[1].Replace(memdb.Contents{}) // The first start notices that, with or without a witness.
		for attempts := 1; errors.Is(l.Start(1), clusterkit.ErrRefused); attempts++ {
			if attempts == 10 {
				t.Fatal("the cluster keeps refusing the node")
			}
		}
		l.await("the node reports its old volume", time.Minute, func() bool { return generation() > reported })
	})
}
