package host

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A change may turn fatal long after it was answered, when the log is read again. Then those that
// follow it were answered too, and other copies may have applied it. So it is given up in steps,
// after each of which the process may end:
//
//  1. The primary has all other copies begin anew. None of them can lead now, and each knows the
//     operator's key, for which it takes nothing before a snapshot.
//  2. It applies the entry as an empty one, and writes a checkpoint, from which its log goes on.
//  3. It leads, and applies the rest.

// Voider is a State that knows a repeat of a change.
type Voider interface {
	// Void tells of a change that is given up, before an empty entry is applied in its place: its
	// caller may have brought it to the next primary as well.
	Void(change []byte)
}

// givenUp is the key of the cluster's metadata by which an operator gives a change up.
func (p *partition) givenUp() string {
	return fmt.Sprintf("%s%d-%d", p.givenUpPrefix(), p.fatal.last.Epoch, p.fatal.last.Index)
}

func (p *partition) givenUpPrefix() string {
	return fmt.Sprintf("given-up/%s/%s/", p.h.c.Name, topology.Name(p.index))
}

// mayDiffer reports whether this copy may have applied what its primary has given up: their logs
// do not tell.
func (p *partition) mayDiffer(t *clusterkit.Topology, me *clusterkit.Replica) bool {
	prefix := p.givenUpPrefix()
	return p.h.store != nil && me.State != clusterkit.ReplicaInSync &&
		slices.ContainsFunc(t.Data, func(d *topology.Datum) bool { return strings.HasPrefix(d.Key, prefix) })
}

// giveUp gives the fatal change up, and reports whether that is done already. The caller holds
// the lock.
func (p *partition) giveUp(now *clusterkit.Partition) bool {
	at := p.fatal.last
	p.h.logger.Warn("a change is given up, as an operator wants it",
		"partition", p.index, "epoch", at.Epoch, "entry", at.Index)
	if p.h.store == nil {
		p.cut()
		return true
	}
	p.voiding = true
	p.h.tasks.Go(func() {
		err := p.standAlone(now)
		if err == nil {
			err = p.void(at)
		}
		if err != nil {
			p.h.logger.Warn("a change is not given up yet", "partition", p.index, "error", err)
			if !wakeup.Sleep(p.h.ctx, saveAgain) {
				return
			}
		}
		p.mu.Lock()
		p.voiding = false
		p.mu.Unlock()
		t := p.h.c.Kit.Snapshot()
		p.h.turn(t, t.Partitions[p.index])
	})
	return false
}

// cut ends a log in memory before the fatal change. What follows may be its caller's next try,
// with which the last copy would be lost. The caller holds the lock.
func (p *partition) cut() {
	log := p.log.Log()
	kept := slices.Clip(log.Entries()[:p.fatal.first-log.Base().Index-1])
	at := p.log.PlaceOf(p.applied)
	p.log, p.fatal = replog.New(p.h.self, replog.NewLog(log.Base(), kept)), note{}
	p.log.Restore(at)
}

// standAlone has all other copies begin anew.
func (p *partition) standAlone(now *clusterkit.Partition) error {
	token := clusterkit.Token{PartitionID: now.ID, Partition: p.index, Epoch: now.Epoch}
	for _, r := range now.Replicas {
		if r.Node == p.h.self {
			continue
		}
		if err := p.h.c.Kit.MarkOutOfSync(p.h.ctx, token, r.Node); err != nil {
			return err
		}
	}
	return nil
}

// void has the state, on disk too, be as if the entry at a place were empty, and the log go on
// from there.
func (p *partition) void(at replog.Place) error {
	p.using.Lock()
	defer p.using.Unlock()
	p.files.Lock()
	defer p.files.Unlock()
	write, err := p.skip(at)
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	log := p.log.Log()
	log.Restart(at)
	p.log, p.fatal, p.out = replog.New(p.h.self, log), note{}, nil
	p.trusted = p.leader != "" // it is known what the last primaries have died of
	p.saved(at, p.unfiled)
	p.h.store.log.Begin(p.index, at, nil, log.Entries()...) // what it had before this may be overwritten
	p.write(note{})
	return nil
}

// skip applies what comes before the fatal entry, and an empty one in its place. The note stays
// as it is. It returns what writes the checkpoint. The caller holds files.
func (p *partition) skip(at replog.Place) (write func() error, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.out == nil || p.fatal.last != at {
		return nil, errGone
	}
	if p.applied < at.Index { // else only the checkpoint has failed
		log, base := p.log.Log(), p.log.Base().Index
		if err := applyVoid(p.state, log.Entries()[p.applied-base:at.Index-base]); err != nil {
			p.stuck = true
			p.h.fail(fmt.Errorf("apply changes to %s: %w", topology.Name(p.index), err))
			return nil, err
		}
		p.applied = at.Index
	}
	if d, ok := p.state.(Durable); ok {
		return d.Sync, nil
	}
	snapshot := p.state.Snapshot()
	return func() error { return p.replaceFile(at, snapshot) }, nil
}

// applyVoid applies entries, of which the last one is given up.
func applyVoid(s State, es []replog.Entry) error {
	last := es[len(es)-1]
	if len(es) > 1 {
		if _, err := s.Apply(es[:len(es)-1]); err != nil {
			return err
		}
	}
	if v, ok := s.(Voider); ok {
		v.Void(last.Change)
	}
	_, err := s.Apply([]replog.Entry{{Place: last.Place}})
	return err
}
