package host

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Loss is changes that a primary has answered alone, and that died with it: see Config.Lag.
type Loss struct {
	// Epoch is that of this node, which leads the partition now.
	Partition int
	Epoch     uint64
	// Node is the primary before. Known is false when it has died: so many changes are
	// lost at most. It is true when it has come back, and had so many that nobody else has.
	// When all copies were down nobody knows who led: then Node is one that may have.
	Node    string
	Changes uint64
	Known   bool
}

// succeed takes note of a primary before this one that has not handed over. The caller holds
// the lock.
func (p *partition) succeed(t *clusterkit.Topology, now *clusterkit.Partition) {
	before, restarted := p.leader, p.restarted
	if p.leader, p.before, p.restarted = "", nil, false; p.h.c.Lag == 0 {
		return
	}
	dead := ""
	if before != "" {
		if r := now.Replica(before); !t.Active(before) || r != nil && r.State == clusterkit.ReplicaLearner {
			p.before, dead = []string{before}, before
		}
	} else if restarted { // any other one may have led
		for _, r := range now.Replicas {
			if r.Node != p.h.self {
				p.before = append(p.before, r.Node)
			}
			if !t.Active(r.Node) {
				dead = r.Node
			}
		}
	}
	if dead != "" {
		p.lose(Loss{Partition: p.index, Epoch: now.Epoch, Node: dead, Changes: p.h.c.Lag})
	}
}

// returns finds out what the primary before had that is lost: it tells where its log ends
// before it takes anything. The caller holds the lock.
func (p *partition) returns(node string, s replog.Standing) {
	i := slices.Index(p.before, node)
	if i < 0 || !s.Refused || s.Epoch != p.log.Leads() {
		return
	}
	p.before = slices.Delete(p.before, i, i+1)
	if lost := p.log.Surplus(s.Stored); lost > 0 {
		p.lose(Loss{Partition: p.index, Epoch: s.Epoch, Node: node, Changes: min(lost, p.h.c.Lag), Known: true})
	}
}

func (p *partition) lose(l Loss) {
	what := "a primary has died that answered changes alone: some may be lost"
	if l.Known {
		what = "changes that a primary had answered alone are lost"
	}
	p.h.logger.Warn(what, "partition", l.Partition, "epoch", l.Epoch, "node", l.Node, "changes", l.Changes,
		"known", l.Known)
	if p.h.c.OnLoss != nil {
		p.h.c.OnLoss(l)
	}
}

// Copy is how far this node's copy of a partition is.
type Copy struct {
	Partition int
	// Epoch is the one that this node leads, or 0.
	Epoch uint64
	// Applied is the index of the last change that it has carried out.
	Applied uint64
	// Alone is how many changes would be lost, at most, if this node died now: the
	// in-sync replica that is furthest behind lacks them, the oldest for so long.
	Alone uint64
	For   time.Duration
	// Lacks is how many each of the other copies lacks, by node.
	Lacks map[string]uint64
}

// Copies returns those of this node, by partition.
func (h *Host) Copies() []Copy {
	h.mu.Lock()
	parts := maps.Clone(h.parts)
	h.mu.Unlock()
	all := make([]Copy, 0, len(parts))
	for _, i := range slices.Sorted(maps.Keys(parts)) {
		if c, ok := parts[i].describe(); ok {
			all = append(all, c)
		}
	}
	return all
}

func (p *partition) describe() (Copy, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log == nil {
		return Copy{}, false
	}
	c := Copy{Partition: p.index, Epoch: p.log.Leads(), Applied: p.applied}
	if c.Epoch == 0 {
		return c, true
	}
	if c.Lacks = make(map[string]uint64); p.applied > p.log.Commit() {
		c.Alone, c.For = p.applied-p.log.Commit(), time.Since(p.since)
	}
	for m, n := range p.log.Lacks() {
		c.Lacks[m.Node] = n
	}
	return c, true
}
