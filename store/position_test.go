package store

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// modelReplica is a replica of one partition without a cluster.
type modelReplica struct {
	partition
	history history
	rows    map[string]string
}

func (r *modelReplica) apply(e entry, hasSucceeded bool) {
	r.rows[e.Key] = string(e.Data)
	if r.progress = r.progress.after(e.step, hasSucceeded); hasSucceeded {
		r.history.add(&e)
	}
}

// Replicas lose changes, fail after storing them, and become the primary in any state. Whenever the history allows a
// catch-up, the result must equal the primary.
func TestCatchUp_AlwaysEndsEqualToThePrimary(t *testing.T) {
	t.Parallel()
	var catchUps, repairs, copies int
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var replicas [3]*modelReplica
		for i := range replicas {
			replicas[i] = &modelReplica{history: history{maxBytes: 4000}, rows: make(map[string]string)}
			replicas[i].progress = exactly(position{})
		}
		primary, epoch := replicas[0], uint64(1)
		for n := range 100 {
			switch other, action := replicas[random.IntN(3)], random.IntN(10); {
			case action == 0:
				primary, epoch = other, epoch+1
			case action < 8:
				e := entry{Change{Key: fmt.Sprint(random.IntN(20)), Data: fmt.Append(nil, n)}, primary.advance(epoch)}
				for _, r := range replicas {
					if r == primary || random.IntN(8) > 0 {
						r.apply(e, r == primary || random.IntN(20) > 0)
					}
				}
			case other != primary:
				target := primary.lead(epoch)
				missed, ok := primary.history.snapshot().missedBy(other.progress, 0, target)
				if !ok {
					other.rows, other.progress = maps.Clone(primary.rows), exactly(target)
					copies++
					continue
				}
				if catchUps++; !other.progress.isExact() {
					repairs++
				}
				for _, encoded := range missed {
					e, _ := (&entryReader{from: bytes.NewReader(encoded)}).next()
					other.apply(e, true)
				}
				if !maps.Equal(other.rows, primary.rows) || other.progress != exactly(target) {
					t.Fatalf("seed %d, step %d: got %v at %+v, want %v at %+v",
						seed, n, other.rows, other.progress, primary.rows, target)
				}
			}
		}
	}
	if min(catchUps-repairs, repairs, copies) < 1000 {
		t.Errorf("%d catch-ups, %d of them after a gap, and %d copies: want many of each", catchUps, repairs, copies)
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
