package rebalance

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// slowCopy is when a copy counts as slow: it may hang. It holds up no healing
	// any more, and while replicas are missing its node is given no further ones.
	slowCopy = 20 * time.Second
	// retryCopy is the first pause before a copy that was given up is tried
	// again; the pauses double until they are retrySeldom.
	retryCopy   = time.Minute
	retrySeldom = time.Hour
	// quickCopy is how long a copy may take that counts as no load, mostQuick how many
	// such copies are remembered, and quickFor for how long: a cluster fills up meanwhile.
	quickCopy = time.Second
	mostQuick = 256
	quickFor  = 10 * time.Second
)

// limits are how many copies may be under way at a time: in all, and for each node as
// receiver and as source. Those that nobody has set are as wide as the copies allow: each
// that was quick makes room for one more in all and for its two nodes, and one that is
// slow takes back what they had. So the copies under way take about a second together, be
// they of partitions that are empty or large, and a node whose copies hang has few.
type limits struct {
	all, node int
	quick     map[Incarnation]int // by how many more for a node
}

// of returns the limit of a node.
func (l limits) of(n *topology.Node) int { return l.node + l.quick[n.Run()] }

func (in *Input) throttle() limits {
	s, quick := in.Settings.WithDefaults(), make(map[Incarnation]int)
	for f := range in.Memory {
		if f.Kind == factQuick {
			quick[f.Incarnation] = int(f.Session) //#nosec G115 -- at most mostQuick
		}
	}
	l := limits{all: max(1, (len(in.Topology.Partitions)*s.ClusterCopies+99)/100), node: s.NodeCopies}
	if in.Settings.ClusterCopies == 0 {
		l.all += quick[everybody]
	}
	if in.Settings.NodeCopies == 0 {
		l.quick = quick
	}
	return l
}

// everybody stands for all nodes together where copies are counted.
var everybody Incarnation

// quickCopies returns how many copies of each node, and of everybody, have been quick since
// the last slow one, of the facts before this look, and after it. What has not grown for a
// while is forgotten.
func quickCopies(before, after Memory, t *topology.Topology, now time.Duration) map[Incarnation]uint64 {
	quick := make(map[Incarnation]uint64)
	var slow []Incarnation
	for f, since := range before {
		switch f.Kind {
		case factQuick:
			if now-since < quickFor {
				quick[f.Incarnation] += f.Session
			}
		case factCopy:
			who := []Incarnation{everybody, f.Incarnation}
			if f.Partition >= len(t.Partitions) {
				continue
			}
			p := t.Partitions[f.Partition]
			if source := t.Node(p.Primary); source != nil {
				who = append(who, source.Run())
			}
			if _, still := after[f]; now-since >= quickCopy {
				slow = append(slow, who...)
			} else if !still && copied(p, f.Session) {
				for _, w := range who {
					quick[w]++
				}
			}
		}
	}
	for _, w := range slow {
		delete(quick, w)
	}
	return quick
}

// copied reports whether a copy of the session has become in-sync.
func copied(p *topology.Partition, session uint64) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.Session == session && r.State == topology.ReplicaInSync
	})
}

// copyFact names the state of a replica that copies, or has given its copy up;
// false for all others. An offline partition has nobody to copy from.
func copyFact(t *topology.Topology, p *topology.Partition, r topology.Replica) (fact, bool) {
	kind := factCopy
	switch {
	case r.State == topology.ReplicaError:
		kind = factError
	case r.State != topology.ReplicaLearner || p.Primary == "":
		return fact{}, false
	}
	n := t.Node(r.Node)
	if n == nil || n.State != topology.NodeActive {
		return fact{}, false
	}
	return fact{Kind: kind, Incarnation: n.Run(), Partition: p.Index, Session: r.Session}, true
}

// replicasWith yields the replicas of which a fact of that kind holds, factCopy or factError: the fact,
// which names the partition, and the NodeID.
func replicasWith(t *topology.Topology, kind factKind) iter.Seq2[fact, string] {
	return func(yield func(fact, string) bool) {
		for _, p := range t.Partitions {
			for _, r := range p.Replicas {
				if f, ok := copyFact(t, p, r); ok && f.Kind == kind && !yield(f, r.Node) {
					return
				}
			}
		}
	}
}

// failing is the fact that a replica has been in error and not in-sync since.
func failing(f fact) fact {
	return fact{Kind: factFailing, Incarnation: f.Incarnation, Partition: f.Partition}
}

// copies gives up copies that do not end, so that they go elsewhere, and has
// those that failed tried again, ever more seldom: a full disk is emptied, an
// outage passes.
func copies(in *Input, out *Output) []topology.Command {
	t := in.Topology
	var cmds []topology.Command
	into := make(map[string]int)
	for f, node := range replicasWith(t, factCopy) {
		into[node]++
		if in.due(f, in.Settings.CopyTimeout, out) {
			cmds = append(cmds, topology.Ack{
				Partition: f.Partition, Node: node, Incarnation: f.Incarnation.Number, Session: f.Session,
				Step:   topology.AckFailed,
				Detail: fmt.Sprintf("the copy has not ended within %v (CopyTimeout)", in.Settings.CopyTimeout),
			})
		}
	}
	for f, node := range replicasWith(t, factError) {
		if t.Pause != nil || into[node] >= in.limits.of(t.Node(node)) {
			continue
		}
		if wait := retryIn(in.age(f), in.age(failing(f))); wait > 0 {
			out.deadline(wait)
			continue
		}
		into[node]++
		cmds = append(cmds, topology.ResetReplica{Partition: f.Partition, Node: node})
	}
	return cmds
}

// retryIn is the time until a copy is tried again that was given up age ago, and
// for the first time first ago: as long again as it has been failing.
func retryIn(age, first time.Duration) time.Duration {
	return max(retryCopy-age, min(retrySeldom-age, first-2*age))
}

// slowNodes are the nodes that a copy has been under way to for a while, if any
// partition is short of replicas: what it lacks goes to others meanwhile.
func slowNodes(in *Input) map[string]bool {
	t := in.Topology
	wanted := min(t.Config.ReplicationFactor, t.Staying())
	if !slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool { return t.Live(p) < wanted }) {
		return nil
	}
	slow := make(map[string]bool)
	for f, node := range replicasWith(t, factCopy) {
		slow[node] = slow[node] || in.age(f) >= slowCopy
	}
	return slow
}

// budget counts the copies under way: in all, and per node as receiver and as
// source.
type budget struct {
	copying    int
	into, from map[string]int
}

func newBudget() *budget { return &budget{into: make(map[string]int), from: make(map[string]int)} }

// count notes a copy of the partition to a node.
func (b *budget) count(p *topology.Partition, to string) {
	b.copying++
	b.into[to]++
	b.from[p.Primary]++
}
