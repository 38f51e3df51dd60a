package host

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/checkpoint"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// TestPowerCuts: while the power of single nodes goes, every partition answers as one
// counter would that nothing befalls.
func TestPowerCuts(t *testing.T) {
	durable(t, 4, func(l hosts) {
		l.bulk = 8000
		answered := l.during(func() {
			for i := 1; i <= 4; i++ {
				time.Sleep(2 * time.Second)
				l.cut(i)
				time.Sleep(time.Second)
				l.Start(i)
				l.Healthy()
			}
		})
		files := 0
		for _, n := range l.Running() {
			for _, p := range n.App.all() {
				if p.file != nil {
					files++
				}
			}
		}
		if answered < 2000 || files == 0 {
			l.T.Errorf("%d calls were answered, and there are %d checkpoints: too few to say anything",
				answered, files)
		}
	})
}

// TestBlackouts: what was answered is there when the power of all nodes has gone at one
// moment.
func TestBlackouts(t *testing.T) {
	durable(t, 3, func(l hosts) {
		blackouts := 12
		if bubble.Watched || testing.Short() {
			blackouts = 3
		}
		answered := l.during(func() {
			for range blackouts {
				time.Sleep(300*time.Millisecond + time.Duration(l.order.IntN(5000))*time.Microsecond)
				l.cut(1, 2, 3)
				for i := 1; i <= 3; i++ {
					l.Start(i)
				}
				l.Healthy()
			}
		})
		if answered < 80*blackouts {
			l.T.Errorf("%d calls were answered: too few to say anything", answered)
		}
	})
}

// during has clients call all partitions while something befalls the nodes, and holds
// their history against that of counters. It returns how many calls were answered.
func (l hosts) during(befalls func()) (answered int) {
	all := make([]history, 6)
	ctx, stop := context.WithCancel(l.T.Context())
	running := l.clients(ctx, 8, all)
	befalls()
	time.Sleep(time.Second)
	stop()
	running.Wait()
	for i := range all {
		answered += all[i].check(l.T)
	}
	l.T.Logf("%d calls in %v", answered, l.Now())
	return answered
}

// TestReturn: a node that was away for ten seconds, under changes, is sent what it has
// missed, and no copy.
func TestReturn(t *testing.T) {
	durable(t, 3, func(l hosts) {
		l.bulk = 500
		l.during(func() {
			time.Sleep(time.Second)
			l.cut(3)
			time.Sleep(10 * time.Second)
			before := l.opened.Load()
			l.Start(3)
			l.Healthy()
			if got := l.opened.Load() - before; got != 6 {
				l.T.Errorf("%d states were made, want one for each of the 6 partitions, and no copy", got)
			}
		})
	})
}

// fill adds to a partition until that has checkpoints, and returns the sum.
func (l hosts) fill(p int) (sum uint64) {
	for range 1000 {
		sum = l.must(p)
	}
	return sum
}

// must adds one to a partition.
func (l hosts) must(p int) uint64 {
	l.T.Helper()
	for range 1000 {
		if n := l.Primary(p); n != nil {
			if sum, err := l.add(n, p, false); err == nil {
				return sum
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	l.T.Fatal("nobody adds to the partition")
	return 0
}

// TestDamagedFile: a copy that the disk has damaged is not used, and others are. If
// there is no other, the partition says so, for as long as it is, and others go on.
func TestDamagedFile(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		durable(t, nodes, func(l hosts) {
			l.bulk = 8000
			before, other := l.fill(0), l.must(1)
			for life := range 2 {
				all := []int{1, 2, 3}[:nodes]
				l.cut(all...)
				if life == 0 {
					l.disks["node-1"].Flip("partition-0", 20)
				}
				for _, i := range all {
					l.Start(i)
				}
				l.Healthy()
				if nodes == 3 {
					if got := l.must(0); got != before+1 {
						l.T.Errorf("the sum is %d, want %d", got, before+1)
					}
					return
				}
				if got := l.must(1); got != other+1 {
					l.T.Errorf("the sum of the other partition is %d, want %d", got, other+1)
				}
				other++
				n := l.Running()[1]
				if _, err := l.add(n, 0, false); !errors.Is(err, ErrDamaged) ||
					!errors.Is(err, checkpoint.ErrDamaged) {
					l.T.Errorf("a change of the damaged partition: %v, want ErrDamaged", err)
				}
				if err := n.App.Read(n.Kit.Snapshot().Partitions[0], func(State) {}); !errors.Is(err, ErrDamaged) {
					l.T.Errorf("a read of the damaged partition: %v, want ErrDamaged", err)
				}
			}
		})
	}
}

// TestFolderIsGone: a node whose copies are gone, while the rest of its DataDir is there, does not take
// them for empty ones. It goes on when they are back.
func TestFolderIsGone(t *testing.T) {
	durable(t, 1, func(l hosts) {
		l.must(0)
		l.Stop(1)
		aside := l.disks["node-1"].Restart(l.order)
		for range 2 {
			l.disks["node-1"] = disk.NewLossy()
			if err := l.Try(1); !errors.Is(err, nodelog.ErrDamaged) || !strings.Contains(err.Error(), "counter") {
				l.T.Fatalf("a start without the folder: %v, want ErrDamaged and its name", err)
			}
		}
		l.disks["node-1"] = aside
		l.Start(1)
		if got := l.must(0); got != 2 {
			l.T.Errorf("the sum is %d, want 2", got)
		}
	})
}

// TestFullDisks: when all disks are full changes are refused, but for those that free
// room, and nothing that was answered is lost. It goes on when there is room.
func TestFullDisks(t *testing.T) {
	durable(t, 3, func(l hosts) {
		l.bulk = 8000
		sum := l.fill(0)
		for _, d := range l.disks {
			d.Limit(d.Used() - 400<<10) // the last checkpoint may go
		}
		n, err := l.Primary(0), error(nil)
		for range 1000 {
			var got uint64
			if got, err = l.add(n, 0, false); err != nil {
				break
			}
			sum = got
		}
		if !errors.Is(err, ErrFull) {
			l.T.Fatalf("the disks are full: %v after %d changes, want ErrFull", err, sum)
		}
		time.Sleep(saveAgain) // the reserve goes
		for range 300 {       // more than the node's log has room for
			if sum, err = l.add(n, 0, true); err != nil {
				l.T.Fatalf("a change that frees room: %v", err)
			}
		}
		l.cut(1, 2, 3)
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		l.Healthy()
		for _, d := range l.disks {
			d.Limit(0)
		}
		time.Sleep(2 * saveAgain)
		if got := l.must(0); got != sum+1 {
			l.T.Errorf("the sum is %d, want %d", got, sum+1)
		}
	})
}

// TestBrokenDisk: a node whose disk fails ends, and says why; others take over.
func TestBrokenDisk(t *testing.T) {
	durable(t, 3, func(l hosts) {
		before, n := l.must(0), l.Primary(0)
		l.disks[n.Kit.GetMyNodeID()].CutAfter(1)
		if _, err := l.add(n, 0, false); err == nil {
			l.T.Error("a change is answered that the disk does not have")
		}
		<-n.Kit.Done()
		if err := n.Kit.Err(); !errors.Is(err, disk.ErrPower) {
			l.T.Errorf("the node has ended with %v, want the disk's error", err)
		}
		for i, m := range l.Running() {
			if m == n {
				l.Crash(i)
			}
		}
		if got := l.must(0); got != before+1 && got != before+2 { // what was unknown may be carried out
			l.T.Errorf("the sum is %d, want %d or one more", got, before+1)
		}
	})
}
