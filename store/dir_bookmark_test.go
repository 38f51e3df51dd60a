package store_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
)

func TestInDataDir_OldVolumeLoses(t *testing.T) {
	for old := range 3 {
		t.Run(fmt.Sprint("node-", old), func(t *testing.T) {
			run(t, setup{onlyFourMethods: true}, func(t *testing.T, l *lab) {
				l.fill("before")
				restore := l.snapshotVolume(old)
				l.fill("after")
				time.Sleep(time.Second) // The witnesses hear of that.
				l.cutPower()
				restore()
				l.start(0, 1, 2)
				// Nothing proves that the others are complete. If the old node was elected, an operator must choose.
				time.Sleep(time.Minute)
				if !l.isSettled() {
					sound := fmt.Sprint("node-", (old+1)%3)
					if err := l.Node(old).Admin().PromoteReplica(t.Context(), sound); err != nil {
						t.Fatal(err)
					}
				}
			})
		})
	}
}

// The program has broken its word, but the other nodes were running.
func TestInDataDir_NodeCopiesAfterItsDataAloneIsDeleted(t *testing.T) {
	run(t, setup{onlyFourMethods: true}, func(t *testing.T, l *lab) {
		l.fill("key")
		l.stop(1)
		l.databases[1].Replace(memdb.Contents{})
		l.start(1)
	})
}
