package replica

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// catchUpBlobBytes is the size of a value of writeBlobs.
const catchUpBlobBytes = 256 << 10

func (l *apiLab) catchUpFiles() (paths []string) {
	for node := range l.Running() {
		found, err := filepath.Glob(filepath.Join(server.Dir(l.Dir(node)), "catchup", "*"))
		must(l.T, err)
		paths = append(paths, found...)
	}
	return paths
}

// requireSentAtMost checks the bytes that node 3 has received since SentTo returned before.
func (l *apiLab) requireSentAtMost(before, needed int, factor float64) {
	l.T.Helper()
	ratio := float64(l.Net.SentTo(nodeIP(3))-before) / float64(needed)
	l.T.Logf("node 3 has received %.2f times the %d bytes that it needed", ratio, needed)
	if ratio > factor {
		l.T.Errorf("want at most %v times", factor)
	}
}

func TestCatchUp_CostsWhatWasMissed(t *testing.T) {
	start := func(l *apiLab) { l.Start(3) }
	tests := map[string]struct{ leave, comeBack func(*apiLab) }{
		"stop":              {func(l *apiLab) { l.Stop(3) }, start},
		"crash":             {func(l *apiLab) { l.Crash(3) }, start},
		"network partition": {func(l *apiLab) { l.Net.Isolate(nodeIP(3)) }, func(l *apiLab) { l.Net.Heal() }},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
				l.writeBlobs(l.on(1), 72, 72)
				if files := l.catchUpFiles(); len(files) > 0 {
					l.T.Errorf("a healthy cluster has written %v", files)
				}
				test.leave(l)
				check := l.writeBlobs(l.on(1), 20, 24)
				before := l.Net.SentTo(nodeIP(3))
				test.comeBack(l)
				l.Healthy()
				l.requireSentAtMost(before, 24*catchUpBlobBytes, 1.5)
				l.Await(time.Second, "the files are deleted", func() bool { return len(l.catchUpFiles()) == 0 })
				check(l.on(3))
			})
		})
	}
}

func TestCatchUp_SurvivesTruncatedFiles(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		l.Stop(3)
		check := l.writeBlobs(l.on(1), 24, 24)
		for _, path := range l.catchUpFiles() {
			must(l.T, os.Truncate(path, 100))
		}
		l.Start(3)
		l.Healthy()
		check(l.on(3))
		if len(l.Logged("disk access for a catch-up failed")) == 0 {
			l.T.Error("no node has logged the damage")
		}
	})
}

// keepWriting writes a value of the given size per interval to a key. The function stop returns the total.
func (l *apiLab) keepWriting(key string, bytes int, interval time.Duration) (stop func() int) {
	ctx, cancel := context.WithCancel(l.ctx)
	var writer sync.WaitGroup
	var written atomic.Int64
	writer.Go(func() {
		value := make([]byte, bytes)
		random := rand.NewChaCha8([32]byte{})
		for ticks := time.Tick(interval); ctx.Err() == nil; <-ticks {
			_, _ = random.Read(value) // As in writeBlobs.
			if l.on(1).blobs.Set(ctx, key, value) == nil {
				written.Add(int64(len(value)))
			}
		}
	})
	return func() int {
		cancel()
		writer.Wait()
		return int(written.Load())
	}
}

func TestCopy_FinishesIfTheLinkIsFasterThanTheWrites(t *testing.T) {
	runAPI(t, apiConfig{volatile: true, options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		l.writeBlobs(l.on(1), 80, 80)
		key := l.keyOn(1)
		l.Stop(3)
		l.Net.SetRate(nodeIP(3), 4<<20)
		before := l.Net.SentTo(nodeIP(3))
		stop := l.keepWriting(key, 64<<10, 30*time.Millisecond)
		defer stop()
		l.Start(3)
		l.Await(time.Minute, "there is an estimate", func() bool {
			return slices.ContainsFunc(l.tableReport(2).Copies, hasCopyEstimate)
		})
		for _, name := range []string{"copy_remaining_bytes", "copy_bytes_per_second", "catch_up_log_bytes"} {
			if l.metricSum("replica_"+name) == 0 {
				l.T.Errorf("the metric %s is 0", name)
			}
		}
		l.Healthy()
		l.requireSentAtMost(before, 80*catchUpBlobBytes+stop(), 1.3)
	})
}

func hasCopyEstimate(c tableapi.CopyStats) bool {
	return c.Node == "node-3" && c.BytesLeft > 0 && c.BytesPerSecond > 0 && c.SecondsLeft > 0
}

func TestCopy_ReportsThatItFallsBehind(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		key := l.keyOn(1)
		l.Net.SetRate(nodeIP(3), 2<<20)
		l.Stop(3)
		stop := l.keepWriting(key, 64<<10, 20*time.Millisecond)
		defer stop()
		l.writeBlobs(l.on(1), 40, 40)
		l.Start(3)
		isFlagged := func() bool {
			return slices.ContainsFunc(raftState(l.kit(1)).Partitions, func(p *topology.Partition) bool {
				return p.Replica("node-3").FallingBehind
			})
		}
		l.Await(30*time.Second, "the topology and the log report the copy", func() bool {
			return isFlagged() && len(l.Logged("a copy is falling behind")) > 0
		})
		stop()
		l.Await(30*time.Second, "the report ends", func() bool { return !isFlagged() })
		l.Healthy()
	})
}
