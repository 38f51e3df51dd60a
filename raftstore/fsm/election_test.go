package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// diskModel plays failures and elections on one partition with tables, and models each disk as a list of writes.
type diskModel struct {
	*script
	random *rand.Rand
	lines  []string
	disks  map[string][]topology.Position
	// lost are the writes that some disk has given up to copy the primary, although the primary lacks them.
	lost []topology.Position
	// marks are the empty entries that begin the epochs. They are on the disks, but are no writes.
	marks []topology.Position
}

var modelNodes = []string{"a", "b", "c"}

func (m *diskModel) do(format string, args ...any) {
	m.lines = append(m.lines, fmt.Sprintf(format, args...))
	m.run(m.lines[len(m.lines)-1])
}

func (m *diskModel) last(node string) topology.Position {
	if disk := m.disks[node]; len(disk) > 0 {
		return disk[len(disk)-1]
	}
	return topology.Position{Known: true}
}

// write commits a write on all in-sync replicas.
func (m *diskModel) write(p *topology.Partition) {
	position := topology.Position{Known: true, Epoch: p.Epoch, Sequence: m.last(p.Primary).Sequence + 1}
	for _, r := range p.Replicas {
		if r.State == topology.ReplicaInSync {
			m.disks[r.Node] = append(slices.Clip(m.disks[r.Node]), position)
		}
	}
}

// step takes one random step on one node. It may roll back a disk that is down, if disks forget.
func (m *diskModel) step(forgets bool) {
	p, node := m.topo.Partitions[0], modelNodes[m.random.IntN(len(modelNodes))]
	switch {
	case !m.topo.Active(node):
		if forgets && m.random.IntN(3) == 0 {
			m.disks[node] = m.disks[node][:m.random.IntN(len(m.disks[node])+1)]
		}
		m.do("register %s inc=%d positions tables", node, m.topo.Node(node).Incarnation+1)
	case m.random.IntN(5) == 0:
		m.do("fail %s", node)
	case m.random.IntN(12) == 0:
		m.do("fail-together a b c")
	case p.NeedsPosition(node):
		m.lines = append(m.lines, fmt.Sprintf("%s reports %v", node, m.last(node)))
		m.index++
		m.topo, _ = Apply(m.topo, m.index, Entry{Commands: []Command{ReportPositions{
			Node: node, Incarnation: m.topo.Node(node).Incarnation,
			Reports: map[int]PositionReport{0: {Epoch: p.Epoch, Last: m.last(node), Committed: m.last(node)}},
		}}})
	case p.Primary == "":
		if e, _ := m.topo.Election(p); len(e.Silent) == 0 {
			m.do("promote 0")
		}
	case p.Replica(node).State == topology.ReplicaLearner:
		for _, write := range m.disks[node] {
			if !slices.Contains(m.disks[p.Primary], write) && !slices.Contains(m.marks, write) {
				m.lost = append(m.lost, write)
			}
		}
		m.disks[node] = m.disks[p.Primary]
		m.do("ack 0 %s copied", node)
	case p.InSync() >= m.topo.MinInSyncReplicas(p):
		m.write(p)
	}
	if next := m.topo.Partitions[0]; next.Epoch != p.Epoch && next.Primary != "" {
		m.write(next)
		m.marks = append(m.marks, m.last(next.Primary))
	}
}

// A write is overwritten only after a loss was recorded. While all disks are honest, nothing is lost or blamed.
func TestElection_NeverLosesAWriteSilently(t *testing.T) {
	t.Parallel()
	withLoss := 0
	for seed := range uint64(1500) {
		forgets := seed%4 != 0
		m := &diskModel{
			script: &script{t: t, topo: &topology.Topology{}}, random: rand.New(rand.NewPCG(seed, 1)),
			disks: map[string][]topology.Position{},
		}
		m.do("bootstrap")
		m.do("register a b c positions tables")
		m.do("place 0 a b c")
		m.write(m.topo.Partitions[0])
		for range 80 {
			m.step(forgets)
			losses := m.topo.Partitions[0].Losses
			isBlamed := slices.ContainsFunc(m.topo.Nodes, func(n *topology.Node) bool { return n.Rollbacks > 0 })
			if (len(m.lost) > 0 && losses == 0) || (!forgets && (losses > 0 || isBlamed)) {
				t.Fatalf("seed %d: the writes %v are lost after\n%s\n%s",
					seed, m.lost, strings.Join(m.lines, "\n"), formatTopology(m.topo))
			}
		}
		withLoss += min(1, len(m.lost))
	}
	if withLoss < 10 {
		t.Errorf("%d histories lose a write, want at least 10", withLoss)
	}
}

// electStandIn elects b at 1:5, while c, the primary of epoch 2, is down. report restarts a node at a position.
func electStandIn(t *testing.T) (s *script, report func(node string, epoch, sequence uint64)) {
	s = &script{t: t, topo: &topology.Topology{}}
	report = func(node string, epoch, sequence uint64) {
		incarnation := s.topo.Node(node).Incarnation + 1
		s.run(fmt.Sprintf("register %s inc=%d positions tables", node, incarnation))
		last := topology.Position{Known: true, Epoch: epoch, Sequence: sequence}
		s.index++
		s.topo, _ = Apply(s.topo, s.index, Entry{Commands: []Command{ReportPositions{
			Node: node, Incarnation: incarnation,
			Reports: map[int]PositionReport{0: {Epoch: s.topo.Partitions[0].Epoch, Last: last, Committed: last}},
		}}})
	}
	for _, line := range []string{
		"bootstrap", "register a b c positions tables", "place 0 b a c", "ack 0 a copied", "ack 0 c copied",
		"fail a", "fail b", "fail c",
	} {
		s.run(line)
	}
	report("a", 1, 2)
	report("b", 1, 5)
	s.run("promote 0")
	return s, report
}

// b fails before it has begun its epoch, and c stands in for it in turn.
func TestElection_BlamesAnAbsentStandInOnlyForAWrite(t *testing.T) {
	t.Parallel()
	for sequence, want := range map[uint64]uint64{5: 0, 4: 1} {
		s, report := electStandIn(t)
		s.run("fail-together a b")
		report("a", 1, 2)
		report("c", 2, 6)
		s.run("promote 0")
		if report("b", 1, sequence); s.topo.Node("b").Rollbacks != want {
			t.Errorf("want %d rollbacks at 1:%d, got\n%s", want, sequence, formatTopology(s.topo))
		}
	}
}

// b has failed as the primary at 1:5, and c has refused writes in epoch 2. b then stands in, and c returns late.
func TestElection_ComparesAStandInWithTheLastInSyncReplica(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		epoch, sequence uint64 // of c
		restarts        bool   // b, before it has begun its own epoch
		wantLoss        bool
		wantPrimary     string
	}{
		"c has only begun its epoch":                 {2, 6, false, false, "b"},
		"c has only begun its epoch, and b restarts": {2, 6, true, false, "c"},
		"b has an older disk":                        {2, 7, false, true, "b"},
		"b has an older disk, and restarts":          {2, 7, true, true, "c"},
		"b has an older disk, and c lacks epoch 2":   {1, 6, false, true, "b"},
	} {
		s, report := electStandIn(t)
		if test.restarts {
			s.run("fail-together a b")
			report("a", 1, 2)
			report("b", 1, 5)
		}
		report("c", test.epoch, test.sequence)
		p, isBlamed := s.topo.Partitions[0], s.topo.Node("b").Rollbacks > 0
		if p.Primary != test.wantPrimary || (p.Losses > 0) != test.wantLoss || isBlamed != test.wantLoss {
			t.Errorf("%s: want %+v, got\n%s", name, test, formatTopology(s.topo))
		}
	}
}
