package host

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// supervise starts nodes again that have ended by themselves, until nobody has for a while,
// and returns how often each has.
func (l hosts) supervise() map[int]int {
	ends := make(map[int]int)
	for quiet := 0; quiet < 100; quiet++ {
		time.Sleep(100 * time.Millisecond)
		for i, n := range l.Running() {
			select {
			case <-n.Kit.Done():
			default:
				continue
			}
			l.Crash(i)
			quiet = 0
			for err := n.Kit.Err(); err != nil; err = l.Try(i) {
				if ends[i]++; !errors.Is(err, errFatal) || ends[i] > 9 {
					l.T.Fatalf("node %d has ended: %v", i, err)
				}
			}
		}
	}
	return ends
}

// TestFatalChange: a change that ends the process ends two, and no third one. Its partition is
// out of service, by name, until the change is given up; others go on, and nothing is lost.
func TestFatalChange(t *testing.T) {
	for name, run := range map[string]func(test func(l hosts)){
		"one node":  func(test func(hosts)) { durable(t, 1, test) },
		"on disk":   func(test func(hosts)) { durable(t, 3, test) },
		"in memory": func(test func(hosts)) { virtual(t, 3, 0, test) },
	} {
		run(func(l hosts) {
			before, other := l.must(0), l.must(1)
			n := l.Primary(0)
			n.App.Propose(n.Kit.Snapshot().Partitions[0], []byte{0}, false, func(any, error) {})
			ends := l.supervise()
			if total := ends[1] + ends[2] + ends[3]; total != 2 {
				l.T.Errorf("%s: processes that have ended, by node: %v, want two", name, ends)
			}
			if got := l.must(1); got != other+1 {
				l.T.Errorf("the sum of another partition is %d, want %d", got, other+1)
			}
			n = l.Primary(0)
			_, err := l.add(n, 0, false)
			if !errors.Is(err, ErrFatal) {
				l.T.Fatalf("a change of the partition: %v, want ErrFatal", err)
			}
			key := regexp.MustCompile(`data\?key=([^']+)`).FindStringSubmatch(err.Error())
			if key == nil {
				l.T.Fatalf("%q does not say what to do", err)
			}
			if got := l.gauge(int(n.Kit.GetMyNodeID()[5]-'0'), "partitions_out"); got != 1 {
				l.T.Errorf("%v partitions are out of service, says /metrics, want 1", got)
			}
			if err := n.Kit.SetCustomData(l.T.Context(), key[1], nil); err != nil {
				l.T.Fatal(err)
			}
			if got := l.must(0); got != before+1 {
				l.T.Errorf("the sum is %d, want %d", got, before+1)
			}
			l.Healthy()
			if ends := l.supervise(); len(ends) > 0 {
				l.T.Errorf("nodes have ended again: %v", ends)
			}
		})
	}
}

// TestFatalForOne: a node that alone cannot apply a change ends twice, and copies then what the
// others have made of it.
func TestFatalForOne(t *testing.T) {
	durable(t, 3, func(l hosts) {
		p, before := 0, uint64(0)
		for l.Primary(p) == l.Running()[3] {
			p++
		}
		before = l.must(p)
		n := l.Primary(p)
		n.App.Propose(n.Kit.Snapshot().Partitions[p], []byte{200}, false, func(any, error) {})
		if ends := l.supervise(); len(ends) != 1 || ends[3] != 2 {
			l.T.Errorf("nodes have ended so often: %v, want node 3 twice", ends)
		}
		l.Healthy()
		if got := l.must(p); got != before+201 {
			l.T.Errorf("the sum is %d, want %d", got, before+201)
		}
		time.Sleep(100 * time.Millisecond) // what is committed is told with the next message
		l.Running()[3].App.Look(p, time.Second, func(s State) {
			if got := s.(*counter).sum; got != before+201 {
				l.T.Errorf("node 3 has %d, want %d", got, before+201)
			}
		})
	})
}

// TestDoubt: whoever follows two primaries that died one after the other waits for the last one,
// and goes on when that says that no change has ended it, or will never say anything.
func TestDoubt(t *testing.T) {
	for _, returns := range []bool{true, false} {
		durable(t, 5, func(l hosts) {
			for range 20 {
				if l.doubt(returns) {
					return
				}
				l.Healthy()
			}
			l.T.Error("nobody was in doubt")
		})
	}
}

// doubt has two primaries die one after the other, the second before it has told that it has
// applied what the first one left. It is false if the others went another way.
func (l hosts) doubt(returns bool) bool {
	sum, all := l.must(0), l.Running()
	leads, others, watches := 0, []int{}, all[1]
	for i, n := range all {
		switch r := all[1].Kit.Snapshot().Partitions[0].Replica(n.Kit.GetMyNodeID()); {
		case n == l.Primary(0):
			leads = i
		case r != nil:
			others = append(others, i)
		default:
			watches = n
		}
	}
	guess := l.order.IntN(2) // who will follow; the order of a map is the same seven times in eight
	next, last := others[guess], others[1-guess]
	for _, way := range [][2]int{{next, leads}, {last, leads}, {last, next}} { // changes arrive, and nobody hears so
		l.Net.Cut(lab.IP(way[0]), lab.IP(way[1]))
	}
	all[leads].App.Propose(all[leads].Kit.Snapshot().Partitions[0], []byte{1}, false, func(any, error) {})
	time.Sleep(10 * time.Millisecond)
	l.Crash(leads)
	for range 100 {
		if time.Sleep(time.Millisecond); watches.Kit.Snapshot().Partitions[0].Primary == fmt.Sprint("node-", next) {
			break
		}
	}
	time.Sleep(10 * time.Millisecond)
	l.Crash(next)
	l.Net.Heal()
	time.Sleep(time.Second)
	_, err := l.add(all[last], 0, false)
	doubts := errors.Is(err, ErrDoubt)
	l.Start(leads)
	if returns || !doubts {
		l.Start(next)
	} else if err := watches.Kit.Admin().RemoveNode(l.T.Context(), fmt.Sprint("node-", next), true); err != nil {
		l.T.Error(err)
	}
	if got := l.must(0); doubts && got != sum+2 {
		l.T.Errorf("the sum is %d, want %d", got, sum+2)
	}
	return doubts
}

// TestTwoDeathsInARow: under load two primaries are killed, one as soon as it has followed the
// other, and by chance. The partition goes on at once, or when it is clear that no change has done it.
func TestTwoDeathsInARow(t *testing.T) {
	durable(t, 5, func(l hosts) {
		all := make([]history, 6)
		ctx, stop := context.WithCancel(l.T.Context())
		running := l.clients(ctx, 32, all)
		for round := range 10 {
			var dead []int
			for range 2 {
				l.must(0)
				led := l.Primary(0)
				for i, n := range l.Running() {
					if n == led {
						l.Crash(i)
						dead = append(dead, i)
					}
				}
				time.Sleep(time.Duration(round) * time.Millisecond / 3)
			}
			began := l.Now()
			l.must(0)
			if took := l.Now() - began; took > doubtFor+time.Second {
				l.T.Errorf("round %d: a change waits %v", round, took)
			}
			for _, i := range dead {
				l.Start(i)
			}
			l.Healthy()
		}
		stop()
		running.Wait()
		for i := 1; i < len(all); i++ { // the first one's history lacks what was added here
			all[i].check(l.T)
		}
	})
}
