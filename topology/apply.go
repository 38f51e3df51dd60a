package topology

import (
	"fmt"
	"slices"
	"strings"
)

// Apply returns the topology after the entry that was committed at the given
// Raft index, and the outcome of each command. t is not changed; when no
// command changes anything and the entry has no ID, t itself is returned.
//
// An entry whose ID is among the last 256 applied is the same entry sent
// again: it changes nothing, its outcomes say so, and Receipt knows what
// became of it. Commands alone cannot promise that: the end of an incarnation
// (FailNode) could repeat itself after that incarnation came back.
//
// The cost is one copy of a pointer slice (O(partitions)) plus what the
// commands touch.
func (t *Topology) Apply(index uint64, e Entry) (*Topology, []Outcome) {
	outcomes := make([]Outcome, len(e.Commands))
	if r, ok := t.Receipt(e.ID); ok && e.ID != "" {
		for i := range outcomes {
			outcomes[i] = Outcome{r.Failed, fmt.Sprintf("the entry was already applied at index %d", r.Index)}
		}
		return t, outcomes
	}
	d := newDraft(t, index, e.At)
	var failed OutcomeKind
	anyChanged := false
	for i, c := range e.Commands {
		outcomes[i] = c.apply(d)
		if _, drained := c.(Ack); d.next.Splitting != nil && !drained && outcomes[i].Changed() {
			d.judgeSplit()
		}
		anyChanged = anyChanged || outcomes[i].Changed()
		if failed == "" && outcomes[i].Kind.Err() != nil {
			failed = outcomes[i].Kind
		}
	}
	if !anyChanged && e.ID == "" {
		return t, outcomes
	}
	if anyChanged {
		d.reachAgain()
		d.beginStores()
		d.next.Version = index
	}
	if e.ID != "" {
		last := t.receipts[max(0, len(t.receipts)-maxReceipts+1):]
		d.next.receipts = append(slices.Clone(last),
			Receipt{ID: e.ID, Index: index, Changed: anyChanged, Failed: failed})
	}
	// A copy: a pointer into the draft would keep the version before this one,
	// and so on, for ever.
	next := d.next
	return &next, outcomes
}

// draft is a topology being written. Slices and elements are copied on first
// write, so that the published value it started from stays as it is.
type draft struct {
	index uint64
	at    int64     // Entry.At
	base  *Topology // never written
	next  Topology

	ownNodes      bool
	ownPartitions bool
	led           map[string]int // see primaries; nil until asked for
}

func newDraft(t *Topology, index uint64, at int64) *draft {
	return &draft{index: index, at: at, base: t, next: *t}
}

// partition returns a writable copy of a partition, stamped with the new version.
func (d *draft) partition(i int) *Partition {
	if !d.ownPartitions {
		d.next.Partitions = slices.Clone(d.next.Partitions)
		d.ownPartitions = true
	}
	if i < len(d.base.Partitions) && d.next.Partitions[i] == d.base.Partitions[i] {
		c := *d.next.Partitions[i]
		c.Replicas = slices.Clone(c.Replicas)
		if c.Move != nil {
			m := *c.Move
			c.Move = &m
		}
		d.next.Partitions[i] = &c
	}
	p := d.next.Partitions[i]
	p.Version = d.index
	return p
}

// node returns a writable copy of a node.
func (d *draft) node(n *Node) *Node {
	w := *n
	d.putNode(&w)
	return &w
}

func (d *draft) putNode(n *Node) {
	d.copyNodes()
	if i, ok := d.next.findNode(n.ID); ok {
		d.next.Nodes[i] = n
	} else {
		d.next.Nodes = slices.Insert(d.next.Nodes, i, n)
	}
}

func (d *draft) copyNodes() {
	if !d.ownNodes {
		d.next.Nodes, d.ownNodes = slices.Clone(d.next.Nodes), true
	}
}

// find checks a partition index from a command.
func (d *draft) find(i int) (*Partition, bool) {
	if i < 0 || i >= len(d.next.Partitions) {
		return nil, false
	}
	return d.next.Partitions[i], true
}

func (c Found) apply(d *draft) Outcome {
	if d.next.Founded() {
		return unchanged("the cluster is already founded")
	}
	if err := c.Validate(); err != nil {
		return refuse(err.Error())
	}
	d.next.ClusterID, d.next.Config, d.next.Hash = c.ClusterID, c.Config, c.Hash
	d.next.Partitions = make([]*Partition, c.Config.PartitionCount)
	for i := range d.next.Partitions {
		d.next.Partitions[i] = &Partition{ID: Name(i), Index: i, Version: d.index}
	}
	return changed()
}

// Placeable reports whether a partition may be given replicas out of nothing:
// it never had data, or its loss has been accepted.
func (t *Topology) Placeable(p *Partition) bool {
	return len(p.Replicas) == 0 && (p.Epoch == 0 || p.Lost || t.Config.AllowUncleanPromotion)
}

func (c Place) apply(d *draft) Outcome {
	p, ok := d.find(c.Partition)
	if !ok {
		return missing("partition")
	}
	if len(p.Replicas) != 0 {
		return unchanged("the partition is already placed")
	}
	if !d.next.Placeable(p) {
		return refuse("every replica is lost, and nobody has accepted that (AllowUncleanPromotion, " +
			"or RemoveNode with Force)")
	}
	if len(c.Replicas) == 0 || len(c.Replicas) > MaxReplicationFactor {
		return refuse("give 1 to 16 replicas")
	}
	for i, id := range c.Replicas {
		if !d.next.Active(id) {
			return conflict("node " + id + " is not active")
		}
		if slices.Contains(c.Replicas[:i], id) {
			return refuse("node " + id + " is named twice")
		}
	}
	w := d.partition(c.Partition)
	w.Lost = false
	if w.Epoch > 0 {
		w.Losses++
	}
	for i, id := range c.Replicas {
		state := ReplicaLearner
		if i == 0 {
			state = ReplicaInSync
		}
		w.addReplica(Replica{Node: id, State: state, Session: d.index})
	}
	d.lead(w, c.Replicas[0])
	return changed()
}

func (p *Partition) addReplica(r Replica) {
	i, _ := slices.BinarySearchFunc(p.Replicas, r.Node, func(r Replica, id string) int {
		return strings.Compare(r.Node, id)
	})
	p.Replicas = slices.Insert(p.Replicas, i, r)
}

func (p *Partition) dropReplica(node string) {
	p.Replicas = slices.DeleteFunc(p.Replicas, func(r Replica) bool { return r.Node == node })
}
