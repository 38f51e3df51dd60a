package sim

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// dropTable drops a table. The engine does not check the catalog, so later requests use a new table of that name.
func (s *simulation) dropTable(name string) {
	// A node that comes and goes within the entry creates the table.
	creator := topology.Node{ID: "creator", UUID: "creator", Incarnation: 1, Tables: []string{name}}
	creator.HasTables = s.topology.Nodes[0].HasTables
	s.commit(fsm.RegisterNode{Node: creator, Tables: []fsm.TableDeclaration{{Name: name}}},
		fsm.FailNode{Node: creator.ID, UUID: creator.UUID, Incarnation: 1}, fsm.RemoveNode{Node: creator.ID})
	if !s.commit(fsm.DropTable{Name: name}) {
		s.failf("the drop of table %q is refused", name)
	}
}

// evaluateClear applies a change that clears a table to the state of its entry.
func (s *simulation) evaluateClear(e *entry, key []byte) {
	index, table := binary.BigEndian.Uint64(key[3:]), string(key[11:])
	if index <= e.drops[table] {
		s.failf("entry %v repeats the drop of table %q", e.Position, table)
	}
	drops := make(map[string]uint64)
	maps.Copy(drops, e.drops)
	drops[table] = index
	e.drops = drops
	e.state = slices.Clone(e.state)
	for i, k := range s.keys {
		if k.Table == table {
			e.state[i] = nil
		}
	}
}

// lastDrop returns the Raft index of the last drop of a table, or 0.
func lastDrop(t *topology.Topology, table string) uint64 {
	for _, drop := range t.DroppedTables {
		if drop.Name == table {
			return drop.Index
		}
	}
	return 0
}

// hasTablesOf reports whether the names in a request mean the same tables at the entry as in a topology.
func (e *entry) hasTablesOf(request *protocol.Request, t *topology.Topology) bool {
	for table := range request.Tables {
		if e.drops[table] != lastDrop(t, table) {
			return false
		}
	}
	return true
}

// rememberedKey returns the key in oracle.remembered for a call of the attempt. A drop forgets a table's calls.
func (a *attempt) rememberedKey(call protocol.Call) rememberedKey {
	return rememberedKey{key: call.IdempotencyKey, drop: lastDrop(a.view, a.Scope.Table)}
}

type rememberedKey struct {
	key  string
	drop uint64
}

func TestHistories_KeepAllGuaranteesWithDrops(t *testing.T) {
	runHistories(t, *seedsFlag/5, func(s *simulation) {
		s.withCheckpoints = s.chance(0.4)
		var strike func()
		strike = func() {
			s.after(s.between(0, 600*ms)>>s.random.IntN(4), strike)
			switch {
			case s.stopping:
				s.endHopelessRot()
			case len(s.clients) == 0:
			case len(s.topology.Nodes) == 0: // The operator is replacing all nodes, so no cluster could take a drop.
			case s.withCheckpoints && s.chance(0.4):
				s.rotBucket(pick(s, s.machines...), s.between(0, time.Second))
			default:
				s.dropTable(pick(s, mainTable, otherTable, primaryOnlyTable))
			}
		}
		s.after(0, strike)
		s.randomHistory()
	})
}

// countStored returns how many storage keys of all machines belong to the plain keys of the main table.
func (s *simulation) countStored() (count int) {
	for _, m := range s.machines {
		for _, it := range m.store.current() {
			if strings.Contains(string(it.key), mainTable+"\x00k") {
				count++
			}
		}
	}
	return count
}

func TestDrop_RemovesAllKeysDespiteFaults(t *testing.T) {
	restartAll := func(s *simulation) {
		for _, m := range s.machines {
			s.restart(m, time.Second)
		}
	}
	for name, fault := range map[string]func(*simulation){
		"offline":                  restartAll,
		"restart before the purge": func(s *simulation) { s.after(10*ms, func() { restartAll(s) }) },
		"failover":                 func(s *simulation) { s.restart(s.machines[0], time.Second) },
		"split":                    func(s *simulation) { s.split() },
		"full disks": func(s *simulation) {
			for _, m := range s.machines {
				m.setDiskFull(true)
			}
			s.runFor(time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := threeNodes()
			o.segmentBytes = 4 << 10 // The purge needs several pages.
			scenario(t, o, func(s *simulation) {
				s.run(func(c *client) {
					for key := range s.dataKeys {
						s.requireStatus("a write", c.set(key, time.Hour), protocol.StatusOK)
					}
				})
				s.await("the records and their index", time.Second, func() bool {
					return s.countStored() == 2*s.plainKeys*s.nodes
				})
				for _, m := range s.machines {
					m.store.flush(m.store.written())
				}
				fault(s)
				s.dropTable(mainTable)
				s.await("the keys to disappear", 10*time.Second, func() bool { return s.countStored() == 0 })
			})
		})
	}
}
