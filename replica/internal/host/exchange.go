package host

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// pieces is how many bytes of changes one partition sends at a time.
	pieces = 1 << 20
	// company is how long it waits for others with what is not urgent.
	company = 10 * time.Millisecond
)

// What partitions send is a partition's index, one of these kinds, and the message.
const (
	kindAppend   = 1
	kindStanding = 2
)

var errMalformed = errors.New("the message makes no sense")

// lastRefusal is that of a copy that has taken nothing since. It goes with every answer to
// that node: the primary waits for it, and does not know when it was lost.
type lastRefusal struct {
	node string
	why  *replog.Standing
}

// owe has a node told how far this copy goes, or why it does not take what was sent. The
// caller holds the lock.
func (p *partition) owe(node string, refusal *replog.Standing) {
	if refusal != nil {
		p.refused = lastRefusal{node, refusal}
	}
	if p.owes[node] = refusal; p.confirms() { // else it tells when it does
		p.h.mesh.Tell(node, p.index, p.h.c.Gather)
	}
}

// askAgain has the primary send what this copy has not taken. The caller holds the lock.
func (p *partition) askAgain() {
	if p.log != nil && p.primary != "" && p.primary != p.h.self {
		p.owe(p.primary, new(p.log.Refuse()))
	}
}

// gather appends what a partition has for a node.
func (h *Host) gather(node string, index int, b []byte) ([]byte, bool) {
	p := h.part(index)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log == nil || p.stuck { // others would apply what this node could not
		return b, false
	}
	if refusal, ok := p.owes[node]; ok && p.confirms() {
		delete(p.owes, node)
		if refusal == nil {
			s := p.log.Standing()
			b = s.AppendTo(p.head(b, kindStanding))
		}
		if refusal == nil && p.refused.node == node {
			refusal = p.refused.why
		}
		if refusal != nil {
			b = refusal.AppendTo(p.head(b, kindStanding))
		}
	}
	m, more := p.log.Append(node, pieces)
	if more {
		b = m.AppendTo(p.head(b, kindAppend))
	} else if session, behind := p.log.Behind(node); behind {
		p.sendCopy(node, session)
	}
	return b, more && p.log.Unsent(node)
}

func (p *partition) head(b []byte, kind uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(p.index)), kind) //#nosec G115 -- an index
}

// hear takes what another node's partitions have sent.
func (h *Host) hear(node string, said []byte) error {
	r := fields.Reader{B: said}
	for len(r.B) > 0 {
		index, kind := r.Uvarint(), r.Uvarint()
		if r.Bad || index > uint64(topology.MaxPartitions) {
			return errMalformed
		}
		p := h.part(int(index)) //#nosec G115 -- bounded
		switch kind {
		case kindAppend:
			if m := replog.ReadAppend(&r); !r.Bad {
				p.accept(node, m)
			}
		case kindStanding:
			if s := replog.ReadStanding(&r); !r.Bad {
				p.heard(node, s)
			}
		default:
			r.Bad = true
		}
		if r.Bad {
			return errMalformed
		}
	}
	return nil
}

func (p *partition) heard(node string, s replog.Standing) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log != nil {
		if node == p.doubt {
			p.confessed(s)
		}
		p.returns(node, s)
		p.log.Heard(node, s)
		p.settle()
	}
}

// accept takes over what a primary sends. What this node does not know to be its yet is
// sent again: see turn.
func (p *partition) accept(node string, m replog.Append) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(m.Entries); n > 0 && len(m.Entries[n-1].Change) > 0 {
		p.expedite() // a writer waits
	}
	if p.state == nil || p.log.Session() < m.Session || len(m.Entries) > 0 && !p.takes(weigh(m.Entries)) {
		p.missed = max(p.missed, m.Epoch)
		return
	}
	s, refused, err := p.log.Accept(m)
	switch {
	case err != nil:
		p.h.logger.Error("this node's copy of a partition differs from its primary's, and takes no changes",
			"partition", p.index, "error", err)
		return
	case refused:
		p.owe(node, &s)
		return
	}
	p.leader, p.refused = node, lastRefusal{}
	if m.Ask || len(m.Entries) > 0 && p.h.store == nil {
		p.owe(node, nil) // with a disk, when that has them
	}
	p.settle()
}

// lost has every partition find out what a node has, and tell it what this one has.
func (h *Host) lost(node string) {
	for _, p := range h.all() {
		p.mu.Lock()
		if p.log != nil {
			p.log.Lost(node)
			if (p.leader == node || p.leader == "" || p.refused.node == node) && p.log.Leads() == 0 {
				p.owes[node] = nil
			}
			h.mesh.Tell(node, p.index, 0)
		}
		p.mu.Unlock()
	}
}
