package placement

import (
	"cmp"
	"slices"
)

// solver gives partitions their places on nodes, each node within its quota, and
// changes as little as possible. Both questions are put to it: which nodes hold a
// partition, and which of these leads it, which is one place on one of few nodes.
type solver struct {
	*cluster
	want   []int32        // places each partition should have
	may    [][]int32      // nodes that each partition may be on; nil: see mayHold
	quotas func() []quota // by node, for the places as they are
	quota  []quota
	uneven ConflictKind

	receive  []bool  // not cordoned
	bars     []int64 // how many partitions each node must not get
	zoneCap  int32   // places of one partition in a zone
	zoneCaps []int32 // the same by partition, where bars may raise it; or nil

	// A place costs nothing where the partition was before the plan:
	// on before[off[p]:off[p+1]].
	off, before []int32
	stride      int32   // room for places per partition
	held        []int32 // the places now: those of p are held[p*stride:][:count[p]]
	count       []int32
	missing     int32   // places that are wanted in all, and are not there
	load        []int32 // places on each node
	// at lists the partitions of each node; entries whose place has gone are
	// skipped, not removed.
	at    [][]int32
	leads []int32 // kept for the next pullFrom

	// order has, for each zone, the keys of the nodes that may receive, the
	// relatively emptiest first; key is what each node has there, or absent.
	order [][]uint64
	key   []uint64

	free      bool // some places can be changed at no cost
	changed   bool // a place was given to another node in this round
	conflicts []Conflict
}

func newSolver(c *cluster) *solver {
	nodes, partitions := len(c.Nodes), len(c.Replicas)
	return &solver{
		cluster: c,
		want:    make([]int32, partitions),
		off:     make([]int32, partitions+1),
		count:   make([]int32, partitions),
		load:    make([]int32, nodes),
		at:      make([][]int32, nodes),
		order:   make([][]uint64, len(c.zones)),
		key:     slices.Repeat([]uint64{absent}, nodes),
	}
}

// rounds limits how often the steps are repeated. More than one that changes
// anything is rare: it takes a rule that cannot be kept, or a cordoned node that
// ended with less than it could have kept.
const rounds = 8

// plan runs the steps that doc.go lists.
func (s *solver) plan() {
	s.quota = s.quotas()
	for p, w := range s.want {
		s.missing += w - s.count[p]
	}
	s.indexHolders()
	s.trim()
	for range rounds {
		s.changed = false
		s.even()
		if !s.retarget() && !s.changed {
			break
		}
	}
	for n, q := range s.quota {
		want := min(max(s.load[n], q.lo), q.hi)
		if s.load[n] != want {
			s.conflicts = append(s.conflicts,
				Conflict{Kind: s.uneven, Node: s.node(int32(n)).Key, Want: int(want), Got: int(s.load[n])})
		}
	}
}

// even fills what is missing and brings every node into its range, as far as
// possible.
func (s *solver) even() {
	s.fill()
	if s.free {
		s.chain(s.overfull(), 0)
	}
	s.shed()
	s.chain(s.overfull(), anyCost)
	s.overfill()
	if s.changed || s.free {
		// Some of the copies may as well go to the nodes that still lack some,
		// and some of the trimmed replicas may as well stay.
		s.chain(s.underfull(), 0)
	}
	s.pull()
	s.chain(s.underfull(), anyCost)
	s.level()
}

// retarget computes the quotas for the places as they are now, and reports
// whether they are others than before: a cordoned node's follows from what it
// has. Without it a plan of the result would move places again.
func (s *solver) retarget() bool {
	now := s.quotas()
	if slices.Equal(now, s.quota) {
		return false
	}
	s.quota = now
	for n := range s.load {
		s.rekey(int32(n))
	}
	return true
}

// indexHolders builds the lists of partitions per node, with room for what each
// node may receive, and the order of loads.
func (s *solver) indexHolders() {
	room := 0
	for n, q := range s.quota {
		room += int(max(q.hi, s.load[n]))
	}
	flat := make([]int32, room)
	for n, q := range s.quota {
		size := max(q.hi, s.load[n])
		s.at[n] = flat[:0:size]
		flat = flat[size:]
	}
	for p := range small(len(s.want)) {
		for _, n := range s.holders(p) {
			s.at[n] = append(s.at[n], p)
		}
	}
	for n := range s.load {
		s.rekey(int32(n))
	}
}

// trim takes away the replicas that break a rule: too many in a zone, too many
// in all.
func (s *solver) trim() {
	for p := range small(len(s.want)) {
		limit := s.zoneCapOf(p)
		for i := int32(0); limit < s.count[p] && i < s.count[p]; {
			if z := s.zone[s.holders(p)[i]]; s.inZone(p, z, -1) > limit {
				s.drop(p, z)
				i = 0
				continue
			}
			i++
		}
		for s.count[p] > s.want[p] {
			s.drop(p, -1)
		}
	}
}

// drop takes away the replica of p that is missed least: not the primary, and
// on the node furthest above its range. With a zone >= 0 it chooses there.
func (s *solver) drop(p, zone int32) {
	primary := s.number(s.Primary, p)
	worst := int32(-1)
	for _, n := range s.holders(p) {
		if zone >= 0 && s.zone[n] != zone {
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
	s.free = true // another might better have gone
}
