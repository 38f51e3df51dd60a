package replica

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestRestore: keys are bytes, and come back as they were. The clock goes on, since values hold
// times of it. Tokens stay above all earlier ones, also when the new cluster loses its memory.
func TestRestore(t *testing.T) {
	const key = "\xff\xfe"
	var pieces []json.RawMessage
	var last Tx
	virtual(t, 1, Options{Expire: 20 * time.Second}, func(l *lab.Lab[*Table[string]]) {
		for range 4 { // higher epochs than the next cluster will have
			l.Crash(1)
			l.Start(1)
			txOf(l.T, l.Running()[1].App, key, "old")
		}
		table := l.Running()[1].App
		time.Sleep(time.Minute)
		last = txOf(l.T, table, key, "kept")
		for next := ""; next != "" || pieces == nil; {
			piece, after, err := table.asker.way.(*core).Export(l.T.Context(), next)
			if err != nil {
				l.T.Fatal(err)
			}
			pieces, next = append(pieces, piece), after
		}
	})
	virtual(t, 1, Options{Expire: 20 * time.Second}, func(l *lab.Lab[*Table[string]]) {
		table := l.Running()[1].App
		txOf(l.T, table, "was there", "kept")
		for _, piece := range pieces {
			if err := table.asker.way.(*core).Import(l.T.Context(), piece); err != nil {
				l.T.Fatal(err)
			}
		}
		for _, want := range []string{"kept", ""} {
			time.Sleep(15 * time.Second)
			for _, key := range []string{key, "was there"} {
				if got, err := table.Get(l.T.Context(), key); got != want || err != nil {
					l.T.Errorf("%q is %q, %v, want %q", key, got, err, want)
				}
			}
		}
		if now := txOf(l.T, table, key, "new").Clock; now < last.Clock+30*time.Second {
			l.T.Errorf("the clock says %v, half a minute after %v", now, last.Clock)
		}
		for i := range 6 {
			if i == 2 || i == 4 {
				l.Crash(1)
				l.Start(1)
			}
			now := txOf(l.T, l.Running()[1].App, key, "new")
			if now.Seq <= last.Seq {
				l.T.Errorf("change %d: the token %#x follows %#x", i, now.Seq, last.Seq)
			}
			last = now
		}
	})
}
