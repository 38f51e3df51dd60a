package replica

import (
	"crypto/rand"
	flags "flag"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

var megabytes = flags.Int("state", 30, "megabytes that the nodes of TestReturnCopiesLittle have")

// TestReturnCopiesLittle: a node that was away for ten seconds, under changes, is sent a
// fiftieth of the state at most, with all that the cluster says beside.
func TestReturnCopiesLittle(t *testing.T) {
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Table[[]byte] {
		return New[[]byte](ck, "table", Options{})
	}, func(l *lab.Lab[*Table[[]byte]]) {
		state, small := 0, 17**megabytes
		set := func(key string, size int) {
			value := make([]byte, size)
			_, _ = rand.Read(value) // nothing packs it
			if err := l.Running()[1].App.Set(l.T.Context(), key, value); err != nil {
				l.T.Fatal(err)
			}
			state += size
		}
		for i := range 10 * *megabytes {
			set(fmt.Sprint("large ", i), 100_000)
		}
		time.Sleep(time.Second)
		l.Crash(3)
		for i := range 200 {
			set(fmt.Sprint("small ", i), small)
			time.Sleep(50 * time.Millisecond)
		}
		before := l.Net.SentTo(lab.IP(3))
		l.Start(3)
		l.Healthy()
		time.Sleep(time.Second)
		sent := l.Net.SentTo(lab.IP(3)) - before
		if sent < 200*small/2 || sent > state/50 {
			l.T.Errorf("%d bytes were sent to the node for a state of %d, want half of what it has missed at least, "+
				"and a fiftieth of the state at most", sent, state)
		}
		l.T.Logf("%d bytes were sent to the node, which has %d", sent, state)
	})
}
