package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// tape is a Machine that keeps the first byte of each command. Its snapshots do not say how long
// they are.
type tape struct {
	has     []byte
	halfWay func() error // is called in the middle of a snapshot
}

func (m *tape) Apply(b *Batch) error {
	for _, c := range b.Commands {
		m.has = append(m.has, c.Body[0])
	}
	return nil
}

func (m *tape) Read([]byte) ([]byte, error) { return m.has, nil }

func (m *tape) Snapshot() func(io.Writer) error {
	now := m.has
	return func(w io.Writer) error {
		_, err := w.Write(now[:len(now)/2])
		if err = errors.Join(err, m.halfWay()); err == nil {
			_, err = w.Write(now[len(now)/2:])
		}
		return err
	}
}

func (m *tape) Restore(from io.Reader, install func(func() error) error) error {
	all, err := io.ReadAll(from)
	if err != nil {
		return err
	}
	return install(func() error { m.has = append(m.has, all...); return nil }) // which takes it to be empty
}

// copyOf returns what a node's machine answers that has the key "k".
func copyOf(n *lab.Node[*Log]) []byte {
	p, _ := n.App.partition("k")
	return tapeOf(n, p)
}

// tapeOf returns what a node's machine of a partition answers.
func tapeOf(n *lab.Node[*Log], p int) (answer []byte) {
	n.App.host.Look(p, time.Second, func(s host.State) { answer, _ = s.(*commands).query(nil) })
	return answer
}

// TestSnapshotCutShort: a snapshot that fails or panics half-way is not taken for the whole, and is
// tried again after a pause. One that takes long holds nobody up, and costs nobody his role.
func TestSnapshotCutShort(t *testing.T) {
	var tries atomic.Int64
	var last time.Time
	halfWay := func() error {
		if time.Since(last) < 50*time.Millisecond {
			t.Errorf("a copy is tried again after %v", time.Since(last))
		}
		switch last = time.Now(); tries.Add(1) {
		case 1:
			return errors.New("half-way")
		case 2:
			panic("half-way")
		}
		time.Sleep(5 * time.Second)
		return nil
	}
	lab.Run(t, 2, true, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "tape", func(int) (Machine, error) { return &tape{halfWay: halfWay}, nil }, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		var want []byte
		do := func(size int) {
			command, began := bytes.Repeat([]byte{byte(len(want))}, size), time.Now()
			_, err := l.Running()[1].App.Do(l.T.Context(), "k", command)
			if took := time.Since(began); err != nil || took > 100*time.Millisecond {
				l.T.Errorf("a command: %v after %v", err, took)
			}
			want = append(want, command[0])
		}
		for range 24 { // more than a partition keeps of its log
			do(1000 << 10)
		}
		l.Start(3)
		for range 100 {
			do(1)
			time.Sleep(100 * time.Millisecond)
		}
		l.Healthy()
		if got := copyOf(l.Running()[3]); !bytes.Equal(got, want) || tries.Load() != 3 {
			l.T.Errorf("after %d snapshots the copy has %v, want 3, and %v", tries.Load(), got, want)
		}
	})
}

// TestSnapshotsFail: a partition whose machines write none is in error until they do. Others go on.
func TestSnapshotsFail(t *testing.T) {
	var mended atomic.Bool
	halfWay := func() error {
		if mended.Load() {
			return nil
		}
		return errors.New("half-way")
	}
	lab.Run(t, 2, false, func(ck *clusterkit.ClusterKit) *Log {
		log := NewLog(ck, "tape", func(int) (Machine, error) { return &tape{halfWay: halfWay}, nil }, LogOptions{})
		log.host.UseDisk(disk.NewLossy(), nodelog.MinSize)
		return log
	}, func(l *lab.Lab[*Log]) {
		do := func(key string) error {
			ctx, cancel := context.WithTimeout(l.T.Context(), 3*time.Second)
			defer cancel()
			return errorOf(l.Running()[1].App.Do(ctx, key, make([]byte, 50<<10)))
		}
		time.Sleep(10 * time.Second) // roles are shared
		is(l.T, "the partition", errorOf(untilRefused(func(int) error { return do("k") })), ErrDamaged)
		is(l.T, "another one", do("a"), nil)
		mended.Store(true)
		is(l.T, "afterwards", do("k"), nil)
		l.Healthy()
	})
}
