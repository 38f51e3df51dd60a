package schedule

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

// scrubTopology has a partition on the nodes a and b for each primary.
func scrubTopology(primaries ...string) *topology.Topology {
	t := &topology.Topology{}
	for _, primary := range primaries {
		replicas := []topology.Replica{{Node: "a"}, {Node: "b"}}
		t.Partitions = append(t.Partitions, &topology.Partition{Primary: primary, Replicas: replicas})
	}
	return t
}

func TestScrubPiece_CoversThePartition(t *testing.T) {
	span := format.Layout{InitialPartitions: 4, Partitions: 4, Buckets: topology.MaxBuckets}.Span(3)
	for pieces, want := range map[int]int{0: 1, 1: 1, 3: 4, 16: 16, 1 << 20: topology.MaxBuckets / 4} {
		end, count := span.Start, 0
		for from := []byte("outside"); from != nil && count <= want; count++ {
			piece, next := Piece(span, from, pieces)
			if !bytes.Equal(piece.Start, end) {
				t.Fatalf("%d pieces: %x does not start at %x", pieces, piece, end)
			}
			end, from = piece.End, next
		}
		if count != want || !bytes.Equal(end, span.End) {
			t.Errorf("%d pieces: got %d up to %x, want %d up to %x", pieces, count, end, want, span.End)
		}
	}
}

func TestScrubSchedule_Due(t *testing.T) {
	const day = 24 * time.Hour
	s := New("a", day, nil)
	finishDue := func(cluster *topology.Topology, now time.Duration, want string) {
		t.Helper()
		var names []string
		for _, task := range s.Due(cluster, now) {
			names = append(names, string(task.Kind)+strconv.Itoa(task.Partition))
			s.Finish(task, now)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("at %v: got %q, want %q", now, got, want)
		}
	}
	finishDue(scrubTopology("a", "b"), 0, "read0 compare0 read1")
	finishDue(scrubTopology("a", "b"), time.Hour, "")
	moved := scrubTopology("b", "a")
	finishDue(moved, time.Hour, "compare1")
	moved.Partitions[1].Mismatch = true
	finishDue(moved, 2*time.Hour, "compare1")
	if age := s.Age(moved, day); age != day {
		t.Errorf("got age %v, want %v", age, day)
	}
	finishDue(moved, day, "read0 read1 compare1")
}

// Each process has time for half a task.
func TestScrubSchedule_RestartsStarveNothing(t *testing.T) {
	cluster := scrubTopology("a", "a", "b")
	const tasks = 5
	finished := make(map[taskID]bool)
	var saved []SavedTask
	for range 2 * tasks {
		s := New("a", 24*time.Hour, saved)
		if task := s.Due(cluster, 0)[0]; task.From == nil {
			task.From = []byte("half")
			s.Advance(task, time.Hour)
		} else {
			s.Finish(task, time.Hour)
			finished[taskID{task.Kind, task.Partition}] = true
		}
		saved = s.Save(time.Hour)
	}
	if len(finished) != tasks {
		t.Errorf("finished %v, want %d tasks", finished, tasks)
	}
}
