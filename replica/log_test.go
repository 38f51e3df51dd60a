package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// counts is a Machine that counts the keys that are its commands, which zeros may follow.
type counts map[string]int

func (c counts) Apply(b *Batch) error {
	for i, cmd := range b.Commands {
		key := string(bytes.TrimRight(cmd.Body, "\x00"))
		c[key]++
		b.Commands[i].Answer = strconv.AppendInt(nil, int64(c[key]), 10)
	}
	return nil
}

func (c counts) Read(key []byte) ([]byte, error) {
	return strconv.AppendInt(nil, int64(c[string(key)]), 10), nil
}

func (c counts) Snapshot() func(io.Writer) error {
	now := maps.Clone(c)
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(now) }
}

func (c counts) Restore(from io.Reader, install func(func() error) error) error {
	fresh := counts{}
	if err := json.NewDecoder(from).Decode(&fresh); err != nil {
		return err
	}
	return install(func() error { clear(c); maps.Copy(c, fresh); return nil })
}

func (c counts) Clone(into Machine) error { maps.Copy(into.(counts), c); return nil }

func (c counts) Keep(mine func(string) bool) error {
	maps.DeleteFunc(c, func(key string, _ int) bool { return !mine(key) })
	return nil
}

// kept is counts with a disk of their own: what is on it, and every later state that a
// crash may leave.
type kept struct {
	mu       *sync.Mutex
	disk     *[]content
	restored *atomic.Int64 // how often a machine was, of all nodes
}

// content is what a crash leaves.
type content struct {
	Counts counts
	Notes  map[string][]byte
}

func (c content) clone() content { return content{maps.Clone(c.Counts), maps.Clone(c.Notes)} }

func newKept(restored *atomic.Int64) kept {
	return kept{new(sync.Mutex), &[]content{{counts{}, make(map[string][]byte)}}, restored}
}

// now calls f with what the machine has.
func (k kept) now(f func(content)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f((*k.disk)[len(*k.disk)-1])
}

// change adds a later state.
func (k kept) change(f func(content) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	next := (*k.disk)[len(*k.disk)-1].clone()
	err := f(next)
	*k.disk = append(*k.disk, next)
	return err
}

func (k kept) Apply(b *Batch) error {
	return k.change(func(c content) error {
		err := c.Counts.Apply(b)
		for name, note := range b.Notes() {
			if c.Notes[name] = note; note == nil {
				delete(c.Notes, name)
			}
		}
		return err
	})
}

func (k kept) Read(key []byte) (answer []byte, err error) {
	k.now(func(c content) { answer, err = c.Counts.Read(key) })
	return answer, err
}

func (k kept) Notes() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		k.now(func(c content) { maps.All(c.Notes)(yield) })
	}
}

func (k kept) Snapshot() func(io.Writer) error {
	var now content
	k.now(func(c content) { now = c.clone() })
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(now) }
}

func (k kept) Restore(from io.Reader, install func(func() error) error) error {
	var fresh content
	if err := json.NewDecoder(from).Decode(&fresh); err != nil {
		return err
	}
	k.restored.Add(1)
	return install(func() error { return k.set(fresh) })
}

// set has a state on disk at once.
func (k kept) set(c content) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	*k.disk = []content{c}
	return nil
}

func (k kept) Clone(into Machine) (err error) {
	k.now(func(c content) { err = into.(kept).set(c.clone()) })
	return err
}

func (k kept) Keep(mine func(string) bool) error {
	return k.change(func(c content) error { return c.Counts.Keep(mine) })
}

func (k kept) Sync() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	*k.disk = (*k.disk)[len(*k.disk)-1:]
	return nil
}

func (k kept) Drop() error { return k.set(content{counts{}, make(map[string][]byte)}) }

// disks are those of all nodes: their machines by node and partition.
type disks struct {
	restored atomic.Int64
	order    *rand.Rand

	mu  sync.Mutex
	all map[string]map[int]kept
}

func (d *disks) open(node string, partition int) kept {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all[node] == nil {
		d.all[node] = make(map[int]kept)
	}
	k, ok := d.all[node][partition]
	if !ok {
		k = newKept(&d.restored)
		d.all[node][partition] = k
	}
	return k
}

// sync has everything on disk.
func (d *disks) sync() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, machines := range d.all {
		for _, k := range machines {
			_ = k.Sync()
		}
	}
}

// crash takes back some of what was not synced.
func (d *disks) crash(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for partition, k := range d.all[node] {
		k.mu.Lock()
		left := (*k.disk)[d.order.IntN(len(*k.disk))].clone()
		k.mu.Unlock()
		next := newKept(&d.restored) // the old process may not have noticed its end yet
		_ = next.set(left)
		d.all[node][partition] = next
	}
}

// TestMachinesCountOnce: no command counts twice, or is lost, while nodes are killed, all
// of them at one moment as well; whether machines keep themselves or are kept.
func TestMachinesCountOnce(t *testing.T) {
	for name, durable := range map[string]bool{"durable": true, "in memory": false} {
		t.Run(name, func(t *testing.T) {
			//#nosec G404 -- histories are to be repeated
			d := &disks{all: make(map[string]map[int]kept), order: rand.New(rand.NewPCG(5, 5))}
			more := 0
			lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
				return NewLog(ck, "counts", func(partition int) (Machine, error) {
					if durable {
						return d.open(ck.GetMyNodeID(), partition), nil
					}
					return counts{}, nil
				}, LogOptions{})
			}, func(l *lab.Lab[*Log]) {
				crash := func(nodes ...int) {
					for _, i := range nodes {
						node := l.Running()[i].Kit.GetMyNodeID()
						l.Crash(i)
						d.crash(node)
					}
					time.Sleep(time.Second)
					for range more { // than a partition keeps for those who are away
						if _, err := l.Running()[1].App.Do(l.T.Context(), "more", make([]byte, 1000<<10)); err != nil {
							l.T.Error(err)
						}
					}
					for _, i := range nodes {
						l.Start(i)
					}
					l.Healthy()
				}
				countsOnce(l, 3, func() {
					time.Sleep(time.Second)
					crash(2)
					crash(1, 2, 3)
					more = 24
					crash(3)
					more = 0
				}, func(ctx context.Context, log *Log, key string, once Option) (int, error) {
					answer, err := log.Do(ctx, key, []byte(key), once)
					if err != nil {
						return 0, err
					}
					return strconv.Atoi(string(answer))
				})
				first := time.Now()
				for range 2 { // the second time the answer is all that is left of the first
					answer, err := l.Running()[1].App.Do(l.T.Context(), "once", []byte("once"), ID("an ID", first))
					if string(answer) != "1" || err != nil {
						l.T.Errorf("the answer is %q, %v, want 1", answer, err)
					}
					time.Sleep(time.Second)
					d.sync()
					crash(1, 2, 3)
				}
				if durable && d.restored.Load() == 0 {
					l.T.Error("no machine took a copy")
				}
				if got, err := l.Running()[1].App.Read(l.T.Context(), "a", []byte("a")); string(got) != "180" ||
					err != nil {
					l.T.Errorf("a is counted %s times, %v, want 180", got, err)
				}
			})
		})
	}
}

// TestKilledAndThenPowerCut: what a Durable machine has after kill -9 need not be on its disk.
func TestKilledAndThenPowerCut(t *testing.T) {
	d := &disks{all: make(map[string]map[int]kept)}
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(p int) (Machine, error) { return d.open("node-1", p), nil }, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), 20*time.Second)
		defer cancel()
		for i := range 3 {
			got, err := l.Running()[1].App.Do(ctx, "a", []byte("a"))
			if string(got) != strconv.Itoa(i+1) {
				l.T.Errorf("the count is %q, %v, want %d", got, err, i+1)
			}
			l.Stop(1)
			if i == 1 { // all goes that was not synced
				for _, k := range d.all["node-1"] {
					*k.disk = (*k.disk)[:1]
				}
			}
			l.Start(1)
		}
	})
}
