package host

import (
	"errors"
	"regexp"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// TestFatalAtReplay: a change was answered, and ends only a program that reads the log again. It
// alone is given up, also by the copies that had applied it, and for good.
func TestFatalAtReplay(t *testing.T) {
	durable(t, 3, func(l hosts) {
		p, weak := 0, l.Running()[3]
		for l.Primary(p) != weak {
			p++
		}
		l.must(p)
		weak.App.Look(p, time.Second, func(s State) { s.(*counter).weak = false }) // until it starts again
		weak.App.Propose(weak.Kit.Snapshot().Partitions[p], []byte{200}, false, func(any, error) {})
		l.must(p)
		want := l.must(p) - 200
		l.endTwice(p)
		_, err := l.add(weak, p, false)
		if !errors.Is(err, ErrFatal) {
			l.T.Fatalf("a change of the partition: %v, want ErrFatal", err)
		}
		key := regexp.MustCompile(`data\?key=([^']+)`).FindStringSubmatch(err.Error())
		if err := weak.Kit.SetCustomData(l.T.Context(), key[1], nil); err != nil {
			l.T.Fatal(err)
		}
		for range 2 {
			l.must(p)
			want++
			l.Healthy()
			time.Sleep(100 * time.Millisecond) // what is committed is told with the next message
			for i, n := range l.Running() {
				n.App.Look(p, time.Second, func(s State) {
					if got := s.(*counter).sum; got != want {
						l.T.Errorf("node %d has %d, want %d", i, got, want)
					}
				})
			}
			l.cut(1, 2, 3)
			for i := 1; i <= 3; i++ {
				l.Start(i)
			}
			l.Healthy()
		}
	})
}

// TestGivenUpAndRingWraps: the node's log keeps what follows a change that was given up.
func TestGivenUpAndRingWraps(t *testing.T) {
	durable(t, 1, func(l hosts) {
		large := l
		large.bulk = 1 << 20
		others := func(megabytes int) {
			for i := range megabytes {
				large.must(1 + i%5)
				time.Sleep(100 * time.Millisecond) // for a checkpoint, from which the log goes on after a restart
			}
		}
		others(12)
		l.must(0)
		want := l.must(0) - 1
		p := l.Running()[1].App.part(0)
		p.mu.Lock()
		at := p.log.PlaceOf(p.applied - 1)
		p.write(note{first: at.Index, last: at, again: true})
		p.mu.Unlock()
		l.cut(1)
		l.Start(1)
		n := l.Running()[1]
		if err := n.Kit.SetCustomData(l.T.Context(), n.App.part(0).givenUp(), nil); err != nil {
			l.T.Fatal(err)
		}
		l.must(0)
		others(4)
		l.cut(1)
		l.Start(1)
		if got := l.must(0); got != want+2 {
			l.T.Errorf("the sum is %d, want %d", got, want+2)
		}
	})
}

// endTwice leaves node 3's copy as a process finds it after two have ended with the last entry
// but two. Real ends would leave it to chance who leads afterwards.
func (l hosts) endTwice(partition int) {
	p := l.Running()[3].App.part(partition)
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.log.PlaceOf(p.applied - 2)
	p.begin(replog.New(p.h.self, p.log.Log()), &counter{weak: true})
	p.fatal = note{first: at.Index, last: at, again: true}
	p.write(p.fatal)
	p.leaveOut()
}
