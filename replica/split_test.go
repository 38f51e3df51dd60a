package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// double splits the partitions, as soon as that is possible.
func double[A any](l *lab.Lab[A]) {
	l.T.Helper()
	kit := l.Running()[1].Kit
	count := 2 * len(kit.Snapshot().Partitions)
	for {
		err := kit.Admin().SplitPartitions(l.T.Context(), count)
		if err == nil {
			for _, n := range l.Running() {
				_ = n.Kit.WaitVersion(l.T.Context(), kit.Snapshot().SplitAt)
			}
			return
		}
		if !errors.Is(err, clusterkit.ErrConflict) && !errors.Is(err, clusterkit.ErrUnknown) {
			l.T.Errorf("split: %v", err)
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// TestSplit: partitions become two under writes, time and again, while nodes die, and no change
// is lost or counts twice; and each key is in one of them alone.
func TestSplit(t *testing.T) {
	for _, volatile := range []bool{true, false} {
		t.Run(fmt.Sprint("volatile=", volatile), func(t *testing.T) {
			lab.Run(t, 4, volatile, func(ck *clusterkit.ClusterKit) *Table[int] {
				return New[int](ck, "table", Options{})
			}, splitUnderWrites)
		})
	}
}

func splitUnderWrites(l *lab.Lab[*Table[int]]) {
	ctx := l.T.Context()
	for i := range 200 {
		if err := l.Running()[1].App.Set(ctx, fmt.Sprint("old-", i), i+1); err != nil {
			l.T.Fatal(err)
		}
	}
	countsOnce(l, 4, func() {
		double(l)
		l.Crash(2)
		double(l)
		l.Start(2)
		l.Healthy()
		double(l)
		l.Crash(3)
	}, func(ctx context.Context, t *Table[int], key string, once Option) (int, error) {
		return t.Update(ctx, key, func(n *int, _ *Tx) error { *n++; return nil }, once)
	})
	l.Start(3)
	l.Healthy()
	if n := len(l.Running()[1].Kit.Snapshot().Partitions); n != 48 {
		l.T.Errorf("%d partitions, want 48", n)
	}
	for i := range 200 {
		if got, err := l.Running()[4].App.Get(ctx, fmt.Sprint("old-", i)); got != i+1 || err != nil {
			l.T.Fatalf("old-%d is %d, %v", i, got, err)
		}
	}
	for i := range 4 { // who gets a copy again has it by a log that is older than the splits
		admin, id := l.Running()[1].Kit.Admin(), l.Running()[i+1].Kit.GetMyNodeID()
		if err := errors.Join(admin.Drain(ctx, id, nil), admin.Uncordon(ctx, id)); err != nil {
			l.T.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		l.Healthy()
	}
	keys, next := 0, ""
	for c := l.Running()[1].App.asker.way.(*core); ; {
		piece, after, err := c.Export(ctx, next)
		if err != nil {
			l.T.Fatal(err)
		}
		var page archivedPage
		if err := json.Unmarshal(piece, &page); err != nil {
			l.T.Fatal(err)
		}
		if keys += len(page.Keys); after == "" {
			break
		}
		next = after
	}
	if keys != 203 {
		l.T.Errorf("a backup has %d keys, want each of 203 once", keys)
	}
}

// TestLogSplits: the same for machines, whether they keep themselves or are kept.
func TestLogSplits(t *testing.T) {
	for name, durable := range map[string]bool{"durable": true, "in memory": false} {
		t.Run(name, func(t *testing.T) {
			//#nosec G404 -- histories are to be repeated
			d := &disks{all: make(map[string]map[int]kept), order: rand.New(rand.NewPCG(5, 5))}
			lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
				return NewLog(ck, "counts", func(partition int) (Machine, error) {
					if durable {
						return d.open(ck.GetMyNodeID(), partition), nil
					}
					return counts{}, nil
				}, LogOptions{Splits: true})
			}, func(l *lab.Lab[*Log]) {
				crash := func(i int) {
					node := l.Running()[i].Kit.GetMyNodeID()
					l.Crash(i)
					d.crash(node)
					l.Start(i)
					l.Healthy()
				}
				countsOnce(l, 3, func() {
					double(l)
					crash(2)
					double(l)
					crash(3)
				}, func(ctx context.Context, log *Log, key string, once Option) (int, error) {
					answer, err := log.Do(ctx, key, []byte(key), once)
					if err != nil {
						return 0, err
					}
					return strconv.Atoi(string(answer))
				})
				time.Sleep(time.Second)
				for i, n := range l.Running() {
					sums := make(map[string]int)
					for p := range n.Kit.Snapshot().Partitions {
						n.App.host.Look(p, time.Second, func(state host.State) {
							for _, key := range []string{"a", "b", "c"} {
								b, _ := commandsOf(state).machine.Read([]byte(key))
								sum, _ := strconv.Atoi(string(b))
								sums[key] += sum
							}
						})
					}
					if want := map[string]int{"a": 180, "b": 180, "c": 180}; !maps.Equal(sums, want) ||
						len(n.Kit.Snapshot().Partitions) != 24 {
						l.T.Errorf("node %d has %v in %d partitions, want %v in 24",
							i, sums, len(n.Kit.Snapshot().Partitions), want)
					}
				}
			})
		})
	}
}

// TestApart: a command may change keys of one partition, which may be of two after a split. Then it
// is refused, but for a repeat. Replicas that lag behind split what they have.
func TestApart(t *testing.T) {
	keys := func(command []byte) iter.Seq[string] { return strings.SplitSeq(string(command), "+") }
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil },
			LogOptions{Lag: 10, Splits: true, Keys: keys})
	}, func(l *lab.Lab[*Log]) {
		ctx, log, kit := l.T.Context(), l.Running()[1].App, l.Running()[1].Kit
		of := func(key string) int {
			p, err := kit.GetPartition(key)
			if err != nil {
				l.T.Fatal(err)
			}
			return p.Index
		}
		began := make(map[string]int)
		for i := range 100 {
			began[strconv.Itoa(i)] = of(strconv.Itoa(i))
		}
		do := func(other, id string) error {
			answer, err := log.Do(ctx, "0", []byte("0+"+other), ID(id, time.UnixMilli(1)))
			if err == nil && string(answer) != "1" {
				l.T.Errorf("0+%s has counted to %s", other, answer)
			}
			return err
		}
		for key, partition := range began {
			if err := do(key, key); (err == nil) != (partition == began["0"]) ||
				err != nil && !errors.Is(err, ErrApart) {
				l.T.Errorf("0 of partition %d, and %s of %d: %v", began["0"], key, partition, err)
			}
		}
		double(l)
		parted := 0
		for key, partition := range began {
			if partition != began["0"] || of(key) == of("0") {
				continue
			}
			if parted++; do(key, key) != nil || !errors.Is(do(key, "again"), ErrApart) {
				l.T.Errorf("%s is of another partition now: %v, %v", key, do(key, key), do(key, "again"))
			}
		}
		if parted == 0 {
			l.T.Error("no key has another partition")
		}
	})
}
