package topology

import (
	"fmt"
	"slices"
)

// Split doubles the number of partitions: partition i of n becomes i and i+n, which
// have the same replicas and the same primary in a new epoch. Which of the two a key
// belongs to its hash says, by the new count. Nothing else moves.
//
// It is a hand-over of every partition to itself, since nobody may write while nodes
// split their data: primaries are revoked, and the acknowledgement of the last one
// makes the partitions two. It begins when every replica is in-sync and none is being
// moved, and is called off as soon as that ends.
type Split struct {
	// Count is the new number: twice the present one.
	Count int
	// Able are the incarnations of the nodes whose applications can split their data,
	// by NodeID. The leader finds out.
	Able map[string]uint64 `json:",omitempty"`
}

// Splitting is a Split under way.
type Splitting struct {
	// Session is the Raft index at which it began.
	Session uint64
	// Left counts the primaries that may still be writing.
	Left int
}

// Splits reports whether the move is a partition's part in a Split.
func (m *Move) Splits() bool { return m.Role && m.From == m.To }

func (c Split) apply(d *draft) Outcome {
	have := len(d.next.Partitions)
	switch {
	case !d.next.Founded():
		return conflict("the cluster is not founded")
	case c.Count == have:
		return unchanged("there are so many partitions already")
	case c.Count != 2*have || c.Count > MaxPartitions:
		return refuse(fmt.Sprintf("Count %d: each of %d partitions becomes two, and there are at most %d",
			c.Count, have, MaxPartitions))
	case d.next.Splitting != nil:
		return conflict("the partitions are being split")
	}
	for _, n := range d.next.Nodes {
		if n.State == NodeActive && c.Able[n.ID] != n.Incarnation {
			return conflict("node " + n.ID + " has not said that it can split its data")
		}
	}
	for _, p := range d.next.Partitions {
		if p.Move != nil {
			return conflict(p.ID + " is being moved: wait for that")
		}
		if why := d.next.apart(p); why != "" {
			return conflict(p.ID + " " + why)
		}
	}
	for i, p := range d.next.Partitions {
		d.partition(i).Move = &Move{
			Session: d.index, From: p.Primary, To: p.Primary, Role: true, Stage: StageRevoke, Reason: ReasonSplit,
		}
	}
	d.next.Splitting = &Splitting{Session: d.index, Left: have}
	return changed()
}

// apart says why the partition is not whole; "" if it is.
func (t *Topology) apart(p *Partition) string {
	if p.Primary == "" {
		return "has no primary"
	}
	for _, r := range p.Replicas {
		if r.State != ReplicaInSync || !t.Active(r.Node) {
			return "has a copy on " + r.Node + " that is not in-sync: wait until it is, or others have taken its place"
		}
	}
	return ""
}

// drained takes note that a primary writes no more.
func (d *draft) drained(partition int) Outcome {
	if d.next.Partitions[partition].Move.Drained {
		return unchanged("it has said so before")
	}
	d.partition(partition).Move.Drained = true
	s := *d.next.Splitting
	s.Left--
	if d.next.Splitting = &s; s.Left == 0 {
		d.double()
	}
	return changed()
}

func (d *draft) double() {
	have := len(d.next.Partitions)
	for i := range have {
		w := d.partition(i)
		w.Move = nil
		d.lead(w, w.Primary)
		half := *w
		half.ID, half.Index = Name(i+have), i+have
		half.Replicas = slices.Clone(w.Replicas)
		if d.next.Partitions = append(d.next.Partitions, &half); d.led != nil {
			d.led[half.Primary]++
		}
	}
	d.next.Config.PartitionCount, d.next.Splitting, d.next.SplitAt = 2*have, nil, d.index
}

// judgeSplit calls a split off whose partitions are not whole any more. Primaries go on in the
// epoch that they are in, and with the writes that are under way: nobody else has led meanwhile.
func (d *draft) judgeSplit() {
	if !slices.ContainsFunc(d.next.Partitions, func(p *Partition) bool {
		return p.Move == nil || !p.Move.Splits() || d.next.apart(p) != ""
	}) {
		return
	}
	d.next.Splitting = nil
	for i, p := range d.next.Partitions {
		if p.Move != nil && p.Move.Splits() {
			d.partition(i).Move = nil
		}
	}
}

// checkSplit tests that all partitions are being split, or none.
func (t *Topology) checkSplit(say violation) {
	under, left := 0, 0
	for _, p := range t.Partitions {
		if p != nil && p.Move != nil && p.Move.Splits() {
			if under++; !p.Move.Drained {
				left++
			}
		}
	}
	switch s := t.Splitting; {
	case s == nil && under > 0, s != nil &&
		(under != len(t.Partitions) || left != s.Left || left == 0 || s.Session > t.Version):
		say("%d of %d partitions are being split, %d of them written to: %+v", under, len(t.Partitions), left, s)
	case t.SplitAt > t.Version:
		say("split at version %d, which is above %d", t.SplitAt, t.Version)
	}
}

// SplitFrom reports whether splits lead from a number of partitions to the present one.
func (c Config) SplitFrom(count int) bool {
	n := c.PartitionCount
	for n > count && n%2 == 0 {
		n /= 2
	}
	return n == count
}

// sameConfig reports whether a cluster that was once like before may be like after.
func sameConfig(before, after *Topology) bool {
	is := after.Config
	if after.SplitAt > before.SplitAt && is.SplitFrom(before.Config.PartitionCount) {
		is.PartitionCount = before.Config.PartitionCount
	}
	is.ReplicationFactor = before.Config.ReplicationFactor
	return before.ClusterID == after.ClusterID && before.Config == is && before.Hash == after.Hash
}
