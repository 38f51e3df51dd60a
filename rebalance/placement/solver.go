package placement

import (
	"cmp"
	"slices"
)

// solver assigns the slots of partitions to nodes, keeping each node within its quota with as few
// changes as possible. A slot is one of the replicas that a partition should have. Throughout,
// p is a partition index and n is a node rank.
type solver struct {
	*cluster
	want  []int32 // by partition: the number of slots to assign
	quota []quota // by node

	canReceive  []bool     // by node: not cordoned
	barredBits  [][]uint64 // by partition: a bit set of the barred nodes, or nil
	barredCount []int64    // by node: the number of partitions that it is barred from
	zoneCap     int32      // the maximum number of slots of one partition in one zone
	zoneCaps    []int32    // by partition: overrides zoneCap; nil without barred nodes

	// The holders of p before the plan are before[beforeOffset[p]:beforeOffset[p+1]].
	beforeOffset, before []int32
	stride               int32   // the capacity of each partition's row in held
	held                 []int32 // the current holders of p are held[p*stride:][:count[p]]
	count                []int32 // by partition: the number of assigned slots
	missing              int32   // the total number of unassigned slots
	load                 []int32 // by node: the number of slots
	// partitionsOn lists the partitions of each node. Entries are never removed, so readers must skip stale
	// ones.
	partitionsOn      [][]int32
	deferredPrimaries []int32 // scratch space for pullFrom

	// order holds, for each zone, the sorted keys of the nodes that can receive a slot. sortKey holds each
	// node's current key. See updateSortKey.
	order   [][]uint64
	sortKey []uint64

	hasFreeMoves bool // some slots can be reassigned at zero cost
	changed      bool // a slot was assigned or moved in this round
	conflicts    []Conflict
}

// newSolver returns a solver whose slots are on the current holders.
func newSolver(c *cluster) *solver {
	nodes, partitions := len(c.Nodes), len(c.Replicas)
	s := &solver{
		cluster:      c,
		want:         make([]int32, partitions),
		beforeOffset: make([]int32, partitions+1),
		count:        make([]int32, partitions),
		load:         make([]int32, nodes),
		partitionsOn: make([][]int32, nodes),
		order:        make([][]uint64, len(c.zones)),
		sortKey:      slices.Repeat([]uint64{noSortKey}, nodes),
		canReceive:   make([]bool, nodes),
	}
	for n := range s.canReceive {
		s.canReceive[n] = !c.node(int32(n)).Cordoned
	}
	s.readHolders()
	s.setReplicaCounts()
	s.applyBarred()
	s.reportWeightConflicts()
	s.reportPinConflicts()
	return s
}

// maxRounds limits how often solve repeats its steps. A second round rarely changes anything. It does so
// only if a rule cannot be satisfied or a cordoned node has lost slots.
const maxRounds = 8

// solve runs the steps listed in the package documentation.
func (s *solver) solve() {
	s.quota = s.currentQuotas()
	for p, w := range s.want {
		s.missing += w - s.count[p]
	}
	s.indexHolders()
	s.trim()
	for range maxRounds {
		s.changed = false
		s.balance()
		quotasChanged := s.refreshQuotas()
		if !quotasChanged && !s.changed {
			break
		}
	}
	for n, q := range s.quota {
		want := min(max(s.load[n], q.lo), q.hi)
		if s.load[n] != want {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: ReplicasUneven, Node: s.node(int32(n)).Key, Want: int(want), Got: int(s.load[n])})
		}
	}
}

// balance assigns the missing slots and brings every node within its quota, as far as possible.
func (s *solver) balance() {
	s.copyPreferred(func(q quota) int32 { return q.hi })
	s.fill()
	if s.hasFreeMoves {
		s.augment(s.overloadGoal(), 0)
	}
	s.shed()
	s.augment(s.overloadGoal(), anyCost)
	s.overfill()
	if s.changed || s.hasFreeMoves {
		// Try zero-cost fixes first: redirect planned copies to underloaded nodes, or restore trimmed replicas.
		s.augment(s.underloadGoal(), 0)
	}
	s.copyPreferred(func(q quota) int32 { return q.lo })
	s.pull()
	s.augment(s.underloadGoal(), anyCost)
	s.reduceImbalance()
}

// refreshQuotas recomputes the quotas and reports whether they changed. A cordoned node's quota depends
// on its current load. Without this step, solving the result again could move more slots.
func (s *solver) refreshQuotas() bool {
	current := s.currentQuotas()
	if slices.Equal(current, s.quota) {
		return false
	}
	s.quota = current
	for n := range s.load {
		s.updateSortKey(int32(n))
	}
	return true
}

// indexHolders builds partitionsOn and the sort keys. It reserves capacity for the slots that each node
// may receive.
func (s *solver) indexHolders() {
	capacity := 0
	for n, q := range s.quota {
		capacity += int(max(q.hi, s.load[n]))
	}
	flat := make([]int32, capacity)
	for n, q := range s.quota {
		size := max(q.hi, s.load[n])
		s.partitionsOn[n] = flat[:0:size]
		flat = flat[size:]
	}
	for p := range toInt32(len(s.want)) {
		for _, n := range s.holders(p) {
			s.partitionsOn[n] = append(s.partitionsOn[n], p)
		}
	}
	for n := range s.load {
		s.updateSortKey(int32(n))
	}
}

// trim removes the replicas that exceed a zone cap or the partition's replica count, except pinned ones.
func (s *solver) trim() {
	for p := range toInt32(len(s.want)) {
		limit := s.zoneCapOf(p)
		for i := int32(0); limit < s.count[p] && i < s.count[p]; {
			if n := s.holders(p)[i]; s.countInZone(p, s.zone[n], -1) > limit && !s.isPinned(p, n) {
				s.dropReplica(p, s.zone[n])
				i = 0
				continue
			}
			i++
		}
		for s.count[p] > s.want[p] {
			s.dropReplica(p, -1)
		}
	}
}

// dropReplica removes the replica of p on the node that is furthest above its quota, and avoids the
// primary. If zone is not negative, it considers only that zone. At least one candidate must not be pinned.
func (s *solver) dropReplica(p, zone int32) {
	primary := s.rankForPartition(s.Primary, p)
	worst := int32(-1)
	for _, n := range s.holders(p) {
		if (zone >= 0 && s.zone[n] != zone) || s.isPinned(p, n) {
			continue
		}
		if worst < 0 {
			worst = n
			continue
		}
		excess := cmp.Compare(s.load[n]-s.quota[n].hi, s.load[worst]-s.quota[worst].hi)
		if n == primary {
			excess = -1
		} else if worst == primary {
			excess = 1
		}
		if cmp.Or(excess, cmp.Compare(s.score[worst].Score(int(p)), s.score[n].Score(int(p)))) > 0 {
			worst = n
		}
	}
	s.remove(p, worst)
	s.hasFreeMoves = true // A later step may drop a different replica instead, at zero cost.
}
