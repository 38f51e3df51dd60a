package replica

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestWatchWithoutLease: a watcher on a primary that is cut off pauses between its tries.
func TestWatchWithoutLease(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), watchWithin+5*time.Second)
		defer cancel()
		key, table := ledBy(l, 3), l.Running()[3].App
		var tries atomic.Int64
		c := table.asker.way.(*core)
		c.serve = func(request []byte, answer func([]byte)) {
			if tries.Add(1) == 10_000 { // else virtual time stands still
				cancel()
			}
			c.answer(request, answer)
		}
		for range table.Watch(ctx, key) {
			l.Net.Isolate(lab.IP(3))
		}
		if tries.Load() >= 10_000 {
			l.T.Errorf("the watcher has asked %d times within seconds", tries.Load())
		}
		l.Net.Heal()
	})
}
