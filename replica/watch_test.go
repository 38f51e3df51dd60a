package replica

import (
	"context"
	"fmt"
	"sync"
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

// TestAnswerToEarlierLife: what a node has asked before it restarted answers none of its calls since.
func TestAnswerToEarlierLife(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), watchWithin/2)
		defer cancel()
		key := ledBy(l, 3)
		var seen atomic.Int64
		var watchers sync.WaitGroup
		watch := func(key string) {
			table := l.Running()[2].App
			watchers.Go(func() {
				for n := range table.Watch(ctx, key) {
					seen.Add(int64(n))
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		is(l.T, "pause", l.Running()[1].Kit.Admin().Pause(ctx, time.Hour, ""), nil)
		watch(key)
		l.Crash(2)
		l.Start(2)
		l.Healthy()
		for i := 0; ; i++ { // of the same partition
			p, _ := l.Running()[3].Kit.GetPartition(key)
			if q, _ := l.Running()[3].Kit.GetPartition(fmt.Sprint("other", i)); p == q {
				watch(fmt.Sprint("other", i))
				break
			}
		}
		is(l.T, "set", l.Running()[3].App.Set(ctx, key, 7), nil)
		if watchers.Wait(); seen.Load() != 0 {
			l.T.Errorf("the watcher of another key sees %d", seen.Load())
		}
	})
}
