package fsm

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Nodes of different releases compare checksums, so a change of these values would raise a false alarm in a rollout.
func TestChecksum_NeverChanges(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]uint64{
		"testdata/log/v13/snapshot":          0xa82792dee8a290f6,
		"testdata/log/v13/snapshot-operated": 0x1eee1b16bdf15f05,
	} {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		topo, err := DecodeSnapshot(b)
		if err != nil {
			t.Fatal(err)
		}
		if got := topo.Checksum(); got != want {
			t.Errorf("%s has the checksum %#x, want %#x", path, got, want)
		}
	}
}

// One node applies a random log. Another restores its own snapshot at random points, and has a clock of its own in a
// recovery.
func TestChecksum_IsTheSameAfterSnapshotsAndRecoveries(t *testing.T) {
	t.Parallel()
	histories := 5_000
	if testing.Short() {
		histories = 200
	}
	for seed := range histories {
		h := newHistory(rand.New(rand.NewPCG(uint64(seed), 11)).IntN)
		if err := compareWithRestoringNode(h); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, h)
		}
	}
}

func compareWithRestoringNode(h *history) error {
	if err := h.run(0); err != nil {
		return err
	}
	samples, other := sampleCommands(), h.topo // The samples add tables, restores and reports to the random commands.
	for range 60 {
		h.index++
		e := Entry{ID: fmt.Sprint(h.index), At: int64(h.index), Commands: []Command{h.randomCommand()}}
		if h.pick(4) == 0 {
			e.Commands = append(e.Commands, samples[h.pick(len(samples))])
		}
		h.log = append(h.log, fmt.Sprintf("%d: %+v", h.index, e.Commands))
		h.topo, _ = Apply(h.topo, h.index, e)
		other, _ = Apply(other, h.index, e)
		if h.pick(60) == 0 {
			h.index += RecoveryGap
			survivors := []string{"a-0", "b-0"}
			h.topo, other = Recover(h.topo, h.index, 1000, survivors), Recover(other, h.index, 2000, survivors)
		}
		if h.pick(4) == 0 {
			snapshot, err := EncodeSnapshot(other)
			if err != nil {
				return err
			}
			if other, err = DecodeSnapshot(snapshot); err != nil {
				return err
			}
		}
		if other.Checksum() != h.topo.Checksum() {
			return fmt.Errorf("the other node has another checksum:\n%s", formatTopology(other))
		}
	}
	return nil
}

// In a rollout, one node replays the log of an earlier release, and another restores the snapshot that it has written.
func TestChecksum_IsTheSameForTheLogAndTheSnapshotOfARelease(t *testing.T) {
	t.Parallel()
	forEachReleasedHistory(t, "*", func(name string, h recordedHistory) {
		replayed := &topology.Topology{}
		for i, encoded := range h.Entries {
			e, err := DecodeEntry([]byte(encoded))
			if err != nil {
				t.Fatal(err)
			}
			replayed, _ = Apply(replayed, uint64(i+1), e)
		}
		restored, err := DecodeSnapshot([]byte(h.Snapshot))
		if err != nil {
			t.Fatal(err)
		}
		if replayed.Checksum() != restored.Checksum() || Migrate(replayed).Checksum() != Migrate(restored).Checksum() {
			t.Fatalf("%s: the checksums differ for this snapshot:\n%s", name, h.Snapshot)
		}
	})
}

func BenchmarkChecksum(b *testing.B) {
	largest := largeTopology(b)
	usual := *largest
	usual.Nodes, usual.Partitions = largest.Nodes[:100], largest.Partitions[:4096]
	for i := range 8 {
		usual.Data = append(usual.Data, &topology.Datum{Key: fmt.Sprint(i), Value: make([]byte, 1<<20)})
	}
	for name, topo := range map[string]*topology.Topology{"4096-and-8-MiB": &usual, "65536": largest} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				topo.Checksum()
			}
		})
	}
}
