package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// storeModel is one partition of an own store that always uses Write. Each disk has a prefix of the writes.
type storeModel struct {
	script
	rng         *rand.Rand
	declaration string            // the flags of each registration
	lastWrite   map[string]uint64 // by node
	writes      uint64
	log         []string
}

func (m *storeModel) do(format string, args ...any) {
	m.log = append(m.log, fmt.Sprintf(format, args...))
	m.run(m.log[len(m.log)-1])
}

// step plays one random event on the node.
func (m *storeModel) step(id string) {
	p, n := m.topo.Partitions[0], m.topo.Node(id)
	switch m.rng.IntN(13) {
	case 0, 1:
		m.do("fail %s silence", id)
	case 2, 3:
		m.do("register %s inc=%d %s", id, n.Incarnation, m.declaration)
	case 4:
		m.do("register %s inc=%d stopped=%d %s", id, n.Incarnation+1, n.Incarnation, m.declaration)
	case 5:
		m.lastWrite[id] -= min(m.lastWrite[id], m.rng.Uint64N(2))
		m.do("register %s inc=%d %s", id, n.Incarnation+1, m.declaration)
	case 6, 7:
		for _, other := range m.topo.Nodes {
			if other.ReportsPositions && m.rng.IntN(4) > 0 {
				m.do("position %s %d", other.ID, m.lastWrite[other.ID])
			}
		}
	case 8:
		if p.Primary != "" && m.topo.Active(id) && p.Replica(id).State == topology.ReplicaOut {
			m.lastWrite[id] = m.lastWrite[p.Primary]
			m.do("reset 0 %s", id)
			m.do("ack 0 %s copied", id)
		}
	case 9:
		m.do("promote 0 %s", []string{"", id}[m.rng.IntN(2)])
	case 10:
		if m.rng.IntN(3) == 0 {
			m.lastWrite[id] = 0
			m.do("register %s inc=%d generation=%d %s", id, n.Incarnation+1, m.index, m.declaration)
		}
	default:
		if p.Primary == "" || m.topo.LacksMinimum(p) {
			return
		}
		m.writes += 2 // A disk that loses its last write is then unlike all others.
		m.log = append(m.log, fmt.Sprint("write ", m.writes))
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaInSync {
				m.lastWrite[r.Node] = m.writes
			}
		}
	}
}

func TestReadmission_KeepsInSyncReplicasEqual(t *testing.T) {
	t.Parallel()
	const histories = 400
	readmissions := make(map[string]int)
	for seed := range uint64(histories) {
		m := &storeModel{
			script: script{t: t, topo: &topology.Topology{}}, rng: rand.New(rand.NewPCG(seed, 1)),
			declaration: []string{"uses-write", "uses-write positions"}[seed%2], lastWrite: make(map[string]uint64),
		}
		ids := []string{"a", "b", "c", "d"}[:3+m.rng.IntN(2)]
		m.do("bootstrap rf=%d", len(ids))
		m.do("register %s %s", strings.Join(ids, " "), m.declaration)
		m.do("place 0 %s", strings.Join(ids, " "))
		for _, id := range ids[1:] {
			m.do("ack 0 %s copied", id)
		}
		for range 80 {
			before := m.index
			m.step(ids[m.rng.IntN(len(ids))])
			p := m.topo.Partitions[0]
			for _, r := range p.Replicas {
				differs := p.Primary != "" && m.lastWrite[r.Node] != m.lastWrite[p.Primary]
				if differs && r.State == topology.ReplicaInSync {
					t.Fatalf("seed %d: %s is in-sync, but the disks have %v\n%s\n%s",
						seed, r.Node, m.lastWrite, strings.Join(m.log, "\n"), formatTopology(m.topo))
				}
				if r.Readmitted && r.Session > before {
					readmissions[m.declaration]++
				}
			}
		}
	}
	if len(readmissions) != 2 || min(readmissions["uses-write"], readmissions["uses-write positions"]) < histories/4 {
		t.Errorf("got the readmissions %v, want at least %d of each kind", readmissions, histories/4)
	}
}

func TestUncleanElection_PrefersTheReplicaThatIsUpToDate(t *testing.T) {
	t.Parallel()
	for _, order := range [][2]string{{"b", "c"}, {"c", "b"}} {
		stale, upToDate := order[0], order[1]
		s := script{t: t, topo: &topology.Topology{}}
		for _, line := range []string{
			"bootstrap rf=3", "register a b c uses-write", "place 0 a b c", "ack 0 b copied", "ack 0 c copied",
			"fail " + stale + " silence", "fail " + upToDate + " silence", "fail a silence",
			"register b c inc=1 uses-write", "remove a force",
		} {
			s.run(line)
		}
		if s.topo.Partitions[0].Primary != upToDate {
			t.Errorf("want the primary %s, got\n%s", upToDate, formatTopology(s.topo))
		}
	}
}

func TestReadmission_ReplacesTheLastInSyncReplicaIfThatIsEmptied(t *testing.T) {
	t.Parallel()
	for returnOfB, wantPrimary := range map[string]string{"inc=2 stopped=1": "b", "inc=2": ""} {
		s := script{t: t, topo: &topology.Topology{}}
		for _, line := range []string{
			"bootstrap rf=3", "register a b c uses-write", "place 0 a b c", "ack 0 b copied", "ack 0 c copied",
			"fail c silence", "fail b silence", "fail a silence", // Only c can have missed writes.
			"register c inc=2 stopped=1 uses-write", "register b " + returnOfB + " uses-write",
			"register a inc=2 stopped=1 generation=1 uses-write",
		} {
			s.run(line)
		}
		if p := s.topo.Partitions[0]; p.Primary != wantPrimary || p.Losses != 0 {
			t.Errorf("b returns with %q: want the primary %q and no loss, got\n%s",
				returnOfB, wantPrimary, formatTopology(s.topo))
		}
	}
}
