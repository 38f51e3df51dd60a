package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// release is a program: which stores it has.
type release struct {
	table *Table[int]
	log   *Log
}

// rollout runs a test on three nodes, which have the table and the log while those say so.
func rollout(t *testing.T, volatile bool, table, log *bool, test func(*lab.Lab[release])) {
	lab.Run(t, 3, volatile, func(ck *clusterkit.ClusterKit) (r release) {
		if *table {
			r.table = New[int](ck, "table", Options{})
		}
		if *log {
			r.log = NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{})
		}
		return r
	}, test)
}

// restart has nodes start anew, one after the other. Node 1 has no JoinAddr, and needs none.
func restart(l *lab.Lab[release], nodes ...int) {
	for _, i := range nodes {
		l.Stop(i)
		l.Start(i)
		l.Healthy()
	}
}

// countAll counts keys of all partitions in each store of a node, and wants them to come to so much.
func countAll(l *lab.Lab[release], on release, want int) {
	l.T.Helper()
	ctx, cancel := context.WithTimeout(l.T.Context(), 500*time.Millisecond) // nobody waits for a replica
	defer cancel()
	for i := range 24 {
		key := fmt.Sprint(i)
		if on.table != nil {
			if n, err := on.table.Update(ctx, key, increment); n != want {
				l.T.Fatalf("key %s of the table: %d, %v, want %d", key, n, err, want)
			}
		}
		if on.log != nil {
			if n, err := on.log.Do(ctx, key, []byte(key)); string(n) != fmt.Sprint(want) {
				l.T.Fatalf("key %s of the log: %s, %v, want %d", key, n, err, want)
			}
		}
	}
}

// TestFirstTableIsAdded: it comes by a rolling restart, which may be taken back, and takes no change
// that a node without it could lose.
func TestFirstTableIsAdded(t *testing.T) {
	table, log := false, false
	rollout(t, false, &table, &log, func(l *lab.Lab[release]) {
		table = true
		restart(l, 1, 2)
		first := l.Running()[1].App.table
		err := first.Set(l.T.Context(), "k", 1)
		is(l.T, "before the last node has it", err, ErrNoTable, ErrUnavailable)
		if !strings.Contains(fmt.Sprint(err), "node-3") {
			l.T.Errorf("%v does not name the node that lacks it", err)
		}
		watched := make(chan error, 1)
		go func() {
			for n, err := range first.Watch(l.T.Context(), "0") {
				if n == 1 || err != nil {
					watched <- err
					return
				}
			}
		}()
		table = false
		restart(l, 2)
		table = true
		restart(l, 2, 3)
		countAll(l, l.Running()[1].App, 1)
		is(l.T, "a Watch that began early", <-watched, nil)
		l.Crash(1)
		time.Sleep(time.Second)
		countAll(l, l.Running()[3].App, 2)
	})
}

// TestLogIsAdded: the tables go on meanwhile, and their copies come back into the in-sync sets.
func TestLogIsAdded(t *testing.T) {
	for _, volatile := range []bool{false, true} {
		table, log := true, false
		rollout(t, volatile, &table, &log, func(l *lab.Lab[release]) {
			log = true
			for i := 1; i <= 3; i++ {
				restart(l, i)
				countAll(l, release{table: l.Running()[1].App.table}, i)
			}
			countAll(l, release{log: l.Running()[1].App.log}, 1)
			l.Crash(1)
			time.Sleep(time.Second)
			countAll(l, release{log: l.Running()[2].App.log}, 2)
		})
	}
}

// TestProgramLacksLog: it would be given partitions, and have nothing of them. To give a log up
// takes what the message says.
func TestProgramLacksLog(t *testing.T) {
	table, log := true, true
	rollout(t, false, &table, &log, func(l *lab.Lab[release]) {
		countAll(l, l.Running()[1].App, 1)
		log = false
		if err := l.Try(4); !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), "log-counts") {
			l.T.Fatalf("a new node without the log: %v, want ErrRefused and its name", err)
		}
		for i := 1; i <= 3; i++ {
			l.Stop(i)
		}
		for i := 1; i <= 3; i++ {
			if err := l.Try(i); err == nil || !strings.Contains(err.Error(), "stores/log-counts") {
				l.T.Fatalf("a restart without the log: %v, want what to do", err)
			}
			for _, name := range []string{"log-counts", "stores/log-counts"} {
				is(l.T, "give it up", os.RemoveAll(filepath.Join(l.Dir(i), name)), nil)
			}
		}
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		l.Healthy()
		countAll(l, l.Running()[1].App, 2)
	})
}

// TestStoreIsOlderThanRecords: DataDirs are of a version whose records named no stores, and one node does
// not come back. Its successor slept, passed for in-sync, and began its partitions empty.
func TestStoreIsOlderThanRecords(t *testing.T) {
	table, log := false, false
	rollout(t, false, &table, &log, func(l *lab.Lab[release]) {
		table = true
		restart(l, 1, 2) // their folders are made
		for i := 3; i > 0; i-- {
			l.Stop(i)
		}
		for i := 1; i <= 2; i++ {
			is(l.T, "mark", disk.Touch(filepath.Join(l.Dir(i), "stores", "replica")), nil)
			l.Start(i)
		}
		time.Sleep(10 * time.Second)
		first := l.Running()[1]
		countAll(l, first.App, 1)
		l.Start(4)
		time.Sleep(time.Minute)
		is(l.T, "remove", first.Kit.Admin().RemoveNode(l.T.Context(), "node-3", true), nil)
		l.Healthy()
		l.Crash(2)
		for i := range 24 {
			ctx, cancel := context.WithTimeout(l.T.Context(), 10*time.Second)
			if n, err := first.App.table.Get(ctx, fmt.Sprint(i)); n != 1 {
				l.T.Errorf("key %d: %d, %v, want 1", i, n, err)
			}
			cancel()
		}
	})
}

// TestLogName: it is that of a folder and a file. With a slash the node ran once, and never started again.
func TestLogName(t *testing.T) {
	for _, name := range []string{"a/b", "a/../../b", `a\b`, "a\n"} {
		lab.Run(t, 0, false, func(ck *clusterkit.ClusterKit) *Log {
			return NewLog(ck, name, func(int) (Machine, error) { return counts{}, nil }, LogOptions{})
		}, func(l *lab.Lab[*Log]) {
			if err := l.Try(1); !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "slash") {
				l.T.Errorf("a log named %q: %v, want ErrInvalid and why", name, err)
			}
		})
	}
}

// TestReadNearOfLogThatSleeps: a program outside the cluster is told why, and does not wait.
func TestReadNearOfLogThatSleeps(t *testing.T) {
	table, log := false, false
	rollout(t, true, &table, &log, func(l *lab.Lab[release]) {
		log = true
		restart(l, 1, 2)
		c := outsider(l)
		defer c.Close()
		ctx, cancel := context.WithTimeout(l.T.Context(), 5*time.Second)
		defer cancel()
		_, err := DialLog(c, "counts").ReadNear(ctx, "k", []byte("k"), time.Second)
		if !errors.Is(err, ErrNoTable) || ctx.Err() != nil {
			l.T.Errorf("%v, want ErrNoTable at once", err)
		}
	})
}
