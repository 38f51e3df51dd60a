package store

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// modelReplica is a replica of one partition without a cluster.
type modelReplica struct {
	partition
	history history
	rows    map[string]string
	saved   progress // what a crash leaves
}

func (r *modelReplica) apply(e entry, hasSucceeded bool) {
	r.rows[e.Key] = string(e.Data)
	if r.progress = r.progress.after(e.step, hasSucceeded); hasSucceeded {
		r.history.add(&e)
	}
}

// Replicas lose changes, fail after storing them, crash, and become the primary in any state. Whenever the history
// allows a catch-up, the result must equal the primary.
func TestCatchUp_AlwaysEndsEqualToThePrimary(t *testing.T) {
	t.Parallel()
	var catchUps, repairs, afterCrashes, copies int
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var replicas [3]*modelReplica
		for i := range replicas {
			replicas[i] = &modelReplica{history: history{maxBytes: 4000}, rows: make(map[string]string)}
			replicas[i].progress = exactly(position{})
		}
		primary, epoch := replicas[0], uint64(1)
		for n := range 100 {
			switch other, action := replicas[random.IntN(3)], random.IntN(12); {
			case action == 0:
				primary, epoch = other, epoch+1
			case action == 10:
				other.epoch = epoch
				other.saved = other.progressAfterCrash()
			case action == 11 && other != primary:
				other.progress, other.history = other.saved, history{maxBytes: 4000}
			case action < 8:
				e := entry{Change{Key: fmt.Sprint(random.IntN(20)), Data: fmt.Append(nil, n)}, primary.advance(epoch)}
				for _, r := range replicas {
					if r == primary || random.IntN(8) > 0 {
						r.apply(e, r == primary || random.IntN(20) > 0)
					}
				}
			case other != primary:
				target := primary.lead(epoch)
				missed, ok := primary.history.snapshot().missedBy(other.progress.in(epoch), 0, target)
				if !ok {
					other.rows, other.progress, other.saved = maps.Clone(primary.rows), exactly(target), progress{}
					copies++
					continue
				}
				if catchUps++; other.progress.unsureIn != 0 {
					afterCrashes++
				} else if !other.progress.isExact() {
					repairs++
				}
				for _, encoded := range missed {
					e, _ := (&entryReader{from: bytes.NewReader(encoded)}).next()
					other.apply(e, true)
				}
				other.progress.unsureIn = 0
				if !maps.Equal(other.rows, primary.rows) || other.progress != exactly(target) {
					t.Fatalf("seed %d, step %d: got %v at %+v, want %v at %+v",
						seed, n, other.rows, other.progress, primary.rows, target)
				}
			}
		}
	}
	if min(catchUps-repairs-afterCrashes, repairs, afterCrashes, copies) < 300 {
		t.Errorf("%d catch-ups, of which %d after a gap and %d after a crash, and %d copies: want many of each",
			catchUps, repairs, afterCrashes, copies)
	}
}

func TestHistory_HasOneLimitForAllPartitions(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	h, random := history{maxBytes: limit}, rand.New(rand.NewPCG(1, 0))
	var snapshot pastEntries
	var content []byte
	for n := range 20_000 {
		size := random.IntN(1000)
		if n%1000 == 999 {
			size = random.IntN(2 * limit)
		}
		h.add(&entry{Change: Change{Partition: n % 4096, Data: make([]byte, size)}})
		used := 0
		for _, segment := range h.segments {
			used += cap(segment)
		}
		if used > limit {
			t.Fatalf("the history has %d bytes after %d changes, want at most %d", used, n, limit)
		}
		if n == 5500 {
			snapshot = h.snapshot()
			content = bytes.Join(snapshot, nil)
		}
	}
	if len(content) == 0 || !bytes.Equal(bytes.Join(snapshot, nil), content) {
		t.Error("the snapshot is empty, or later changes have overwritten it")
	}
}

func TestJudge(t *testing.T) {
	t.Parallel()
	p := partition{epoch: 7, copied: position{7, 10}, accepted: position{7, 20}, droppedAt: 100, minPartitions: 16}
	for name, test := range map[string]struct {
		to                  position
		knownEpoch, version uint64
		partitions          int
		want                verdict
	}{
		"next change":                   {position{7, 21}, 7, 101, 16, verdictAccept},
		"after a gap":                   {position{7, 30}, 7, 101, 16, verdictAccept},
		"primary that is not known yet": {position{8, 1}, 7, 101, 16, verdictAccept},
		"in the copy":                   {position{7, 10}, 7, 101, 16, verdictIgnore},
		"overtaken":                     {position{7, 20}, 7, 101, 16, verdictRefuse},
		"former primary":                {position{6, 99}, 6, 101, 16, verdictRefuse},
		"former primary by topology":    {position{7, 21}, 8, 101, 16, verdictRefuse},
		"sent before the drop":          {position{7, 21}, 7, 100, 16, verdictRefuse},
		"sent before the split":         {position{7, 21}, 7, 101, 8, verdictRefuse},
	} {
		m := message{entry: entry{step: step{to: test.to}}, version: test.version, partitions: test.partitions}
		if got := p.judge(&m, &topology.Partition{Epoch: test.knownEpoch}); got != test.want {
			t.Errorf("%s: got verdict %d, want %d", name, got, test.want)
		}
	}
}

func TestStandingTo(t *testing.T) {
	t.Parallel()
	at := func(epoch, sequence uint64) progress { return exactly(position{epoch, sequence}) }
	crashedIn := func(epoch uint64) progress {
		return progress{isKnown: true, complete: position{6, 10}, newest: position{6, 10}, unsureIn: epoch}
	}
	idle, active := target{Epoch: 7, At: position{6, 10}}, target{Epoch: 7, At: position{7, 20}}
	for name, test := range map[string]struct {
		follower partition
		primary  target
		want     standing
	}{
		"same position":               {partition{progress: at(6, 10)}, idle, standingEqual},
		"has later changes too":       {partition{progress: at(7, 25), queued: 1}, active, standingEqual},
		"lacks the last change":       {partition{progress: at(7, 19)}, active, standingHasGap},
		"applies the last change":     {partition{progress: at(7, 19), queued: 1}, active, standingUnclear},
		"ahead in a former epoch":     {partition{progress: at(6, 11)}, idle, standingNeedsCopy},
		"may get ahead":               {partition{progress: at(6, 10), queued: 1}, idle, standingUnclear},
		"no position":                 {partition{queued: 1}, active, standingNeedsCopy},
		"before its first transition": {partition{progress: at(0, 0), isAssumed: true}, active, standingUnclear},
		"crashed in this epoch":       {partition{progress: crashedIn(7)}, idle, standingEqual},
		"crashed in a former epoch":   {partition{progress: crashedIn(6)}, idle, standingNeedsCopy},
		"has missed one among others": {
			partition{progress: progress{isKnown: true, complete: position{7, 5}, newest: position{7, 25}}, queued: 1},
			active, standingHasGap,
		},
		"former primary with a failed change": {
			partition{progress: at(6, 10), failed: map[string]*failedChange{"key": {}}}, idle, standingNeedsCopy,
		},
	} {
		if got := test.follower.standingTo(test.primary); got != test.want {
			t.Errorf("%s: got standing %d, want %d", name, got, test.want)
		}
	}
}

func TestFollowerToRepair(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		b, c   standing
		change func(*topology.Topology)
		want   string
	}{
		"both equal":                {b: standingEqual, c: standingEqual},
		"one differs":               {b: standingEqual, c: standingHasGap, want: "c"},
		"the quick repair is first": {b: standingNeedsCopy, c: standingHasGap, want: "c"},
		"the other may not work":    {b: standingUnclear, c: standingHasGap},
		"the other is stopping": {b: standingEqual, c: standingHasGap, change: func(t *topology.Topology) {
			t.Node("b").RestartTTL = time.Minute
		}},
		"writes need all three": {b: standingEqual, c: standingHasGap, change: func(t *topology.Topology) {
			t.Settings.MinInSyncReplicas = 3
		}},
		"the role is moving there": {b: standingEqual, c: standingHasGap, change: func(t *topology.Topology) {
			t.Partitions[0].Move = &topology.Move{From: "a", To: "c", RoleOnly: true}
		}},
		"a split is running": {b: standingEqual, c: standingHasGap, change: func(t *topology.Topology) {
			t.Splitting = &topology.Splitting{}
		}},
	} {
		p := &topology.Partition{Primary: "a", ReachedThreeReplicas: true}
		cluster := &topology.Topology{Partitions: []*topology.Partition{p}}
		cluster.Config.ReplicationFactor = 3
		for _, id := range []string{"a", "b", "c"} {
			p.Replicas = append(p.Replicas, topology.Replica{Node: id, State: topology.ReplicaInSync})
			cluster.Nodes = append(cluster.Nodes, &topology.Node{
				ID: id, State: topology.NodeActive, Hooks: topology.HookTransition, StoreUsesWrite: true,
			})
		}
		if test.change != nil {
			test.change(cluster)
		}
		got := ""
		if r := followerToRepair(cluster, p, map[string]standing{"b": test.b, "c": test.c}); r != nil {
			got = r.Node
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestSpool_KeepsTheOrderWithLittleMemory(t *testing.T) {
	t.Parallel()
	s, random := &spool{dir: t.TempDir()}, rand.NewChaCha8([32]byte{})
	var written, read bytes.Buffer
	for range 200 {
		_, writeErr := io.CopyN(io.MultiWriter(s, &written), random, int64(random.Uint64()%100_000))
		_, readErr := read.ReadFrom(io.LimitReader(s, int64(random.Uint64()%80_000)))
		if writeErr != nil || readErr != nil || len(s.memory) >= spoolMemoryBytes {
			t.Fatalf("errors %v and %v, and %d bytes in memory", writeErr, readErr, len(s.memory))
		}
	}
	if _, err := read.ReadFrom(s); err != nil || !bytes.Equal(read.Bytes(), written.Bytes()) {
		t.Errorf("read %d bytes with error %v, want the %d that were written", read.Len(), err, written.Len())
	}
	s.close()
	if files, _ := os.ReadDir(s.dir); len(files) > 0 {
		t.Errorf("the spool has left %v", files)
	}
}

func TestSpool_FailsReadsAfterItHasLostBytes(t *testing.T) {
	t.Parallel()
	s := &spool{dir: t.TempDir() + "/missing"}
	_, writeErr := s.Write(make([]byte, spoolMemoryBytes))
	if _, readErr := io.ReadAll(s); writeErr == nil || readErr == nil {
		t.Errorf("got the errors %v and %v, want two", writeErr, readErr)
	}
}

func FuzzEntryReader(f *testing.F) {
	f.Add(appendEntry(nil, &entry{Change{3, "key", []byte("data")}, step{position{1, 2}, position{3, 4}}}))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		e, err := (&entryReader{from: bytes.NewReader(encoded)}).next()
		if err == nil && !bytes.HasPrefix(encoded, appendEntry(nil, &e)) {
			t.Errorf("%x decodes to %+v, which has another encoding", encoded, e)
		}
	})
}
