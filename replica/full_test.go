package replica

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// untilRefused calls put until it fails, and returns how often it has not.
func untilRefused(put func(i int) error) (n int, err error) {
	for ; n < 200; n++ {
		if err = put(n); err != nil {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return n, err
}

// TestRemovingMakesRoom: a full disk is said at once. Keys and elements can be removed, and then
// there is room again, without anybody's help.
func TestRemovingMakesRoom(t *testing.T) {
	type shelf = Map[int, []byte]
	d := disk.NewLossy()
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Table[shelf] {
		table := New[shelf](ck, "table", Options{})
		table.asker.way.(*core).host.UseDisk(d, nodelog.MinSize)
		return table
	}, func(l *lab.Lab[*Table[shelf]]) {
		update := func(i int, f func(*shelf)) error {
			run := func(s *shelf, _ *Tx) error { f(s); return nil }
			return errorOf(l.Running()[1].App.Update(l.T.Context(), fmt.Sprint(i), run))
		}
		put := func(i int) error { return update(i, func(s *shelf) { s.Set(0, nil); s.Set(1, make([]byte, 50<<10)) }) }
		d.Limit(d.Used() + 3<<20)
		n, err := untilRefused(put)
		is(l.T, "a full disk", err, ErrFull, ErrUnavailable)
		time.Sleep(2 * time.Second)
		is(l.T, "remove a key", update(0, func(s *shelf) { *s = shelf{} }), nil)
		for i := 1; i < n; i++ {
			is(l.T, "remove an element", update(i, func(s *shelf) { s.Delete(1) }), nil)
		}
		for i := range n / 2 {
			if put(i) != nil { // files are written anew when their room is needed
				time.Sleep(2 * time.Second)
				is(l.T, "afterwards", put(i), nil)
			}
		}
	})
}

// TestCommandsThatFree: a Log takes them when the disk is full, and no others.
func TestCommandsThatFree(t *testing.T) {
	d := disk.NewLossy()
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Log {
		o := LogOptions{Frees: func(command []byte) bool { return string(command) == "remove" }}
		log := NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, o)
		log.host.UseDisk(d, nodelog.MinSize)
		return log
	}, func(l *lab.Lab[*Log]) {
		do := func(command []byte) error { return errorOf(l.Running()[1].App.Do(l.T.Context(), "k", command)) }
		d.Limit(d.Used())
		is(l.T, "a full disk", errorOf(untilRefused(func(int) error { return do(make([]byte, 50<<10)) })), ErrFull)
		is(l.T, "a command that frees", do([]byte("remove")), nil)
	})
}

// TestRoomForDurableMachines: changes are refused while a machine with a disk of its own can still store
// those that free room. It would end its node if it could not.
func TestRoomForDurableMachines(t *testing.T) {
	d := disk.NewLossy()
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Log {
		o := LogOptions{Frees: func(command []byte) bool { return string(command) == "remove" }}
		log := NewLog(ck, "counts", func(int) (Machine, error) { return newKept(new(atomic.Int64)), nil }, o)
		log.host.UseDisk(d, nodelog.MinSize)
		return log
	}, func(l *lab.Lab[*Log]) {
		do := func(command []byte) error { return errorOf(l.Running()[1].App.Do(l.T.Context(), "k", command)) }
		d.Limit(d.Used() + nodelog.MinSize/4)
		is(l.T, "little room", errorOf(untilRefused(func(int) error { return do(make([]byte, 50<<10)) })), ErrFull)
		time.Sleep(5 * time.Second)
		is(l.T, "with the reserve", do([]byte("add")), ErrFull)
		is(l.T, "a command that frees", do([]byte("remove")), nil)
		d.Limit(0)
		time.Sleep(2 * time.Second)
		is(l.T, "with room", do([]byte("add")), nil)
	})
}

// TestOneDiskIsFull: when it has room again its copies catch up, also those that it led, and that are quiet.
func TestOneDiskIsFull(t *testing.T) {
	d := disk.NewLossy()
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Table[string] {
		table, own := New[string](ck, "table", Options{}), disk.NewLossy()
		if ck.GetMyNodeID() == "node-2" {
			own = d
		}
		table.asker.way.(*core).host.UseDisk(own, nodelog.MinSize)
		return table
	}, func(l *lab.Lab[*Table[string]]) {
		d.Limit(d.Used() + 1<<20)
		for i := range 400 {
			ctx, cancel := context.WithTimeout(l.T.Context(), 3*time.Second)
			_ = l.Running()[1].App.Set(ctx, fmt.Sprint(i), strings.Repeat("x", 30<<10)) // some are refused
			cancel()
		}
		d.Limit(0)
		l.Healthy()
	})
}
