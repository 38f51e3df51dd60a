package host

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A primary takes no snapshot while an in-sync replica can take it instead. It orders one, for a
// replica that is behind or for its own file:
//
//	primary ──order──▶ in-sync replica ──copy──▶ the replica that is behind, or back to the primary
//
// All copies are the same at one place of the log, so it does not matter whose the snapshot is.

// orders ends the name of the protocol. An order is a head of the lender's session, the index that the
// snapshot must reach, and the receiver's session; and a line with the receiver, empty for the primary.
const orders = "/snapshot"

// stalledFor is how long a lender's state may take for the next piece of a snapshot.
const stalledFor = 10 * patience

// errNotLent means that the node has to take a snapshot itself.
var errNotLent = errors.New("no other replica lends a snapshot")

// order is what a primary asks of an in-sync replica.
type order struct {
	reach   uint64 // the primary has applied the log up to here
	to      string // "": the primary
	session uint64 // of the receiver's copy
}

// lend carries out an order.
func (h *Host) lend(stream net.Conn) error {
	r := bufio.NewReader(stream)
	p, head, err := h.readHead(r)
	if err != nil {
		return err
	}
	line, err := r.ReadSlice('\n')
	if err != nil {
		return err
	}
	own, o := head[0], order{reach: head[1], session: head[2], to: strings.TrimSuffix(string(line), "\n")}
	// Who waits for a state that writes nothing asks elsewhere once these streams end.
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	defer bind(ctx, stream)()
	stalled := time.AfterFunc(stalledFor, cancel)
	defer stalled.Stop()
	take := func() (replog.Place, func(io.Writer) error, error) {
		if err := p.useFor(ctx, own, o.reach); err != nil {
			return replog.Place{}, nil, err
		}
		at, write, err := p.snapshot()
		return at, func(to io.Writer) error {
			defer stalled.Stop()
			return write(paced{to, stalled})
		}, err
	}
	if o.to == "" {
		return p.writeCopy(stream, o.session, take)
	}
	if err := p.copyTo(ctx, o.to, o.session, take); err != nil {
		return err
	}
	_, err = stream.Write([]byte{0})
	return err
}

// paced has a timer run between two writes.
type paced struct {
	to      io.Writer
	between *time.Timer
}

func (p paced) Write(b []byte) (int, error) {
	p.between.Stop()
	defer p.between.Reset(stalledFor)
	return p.to.Write(b)
}

// useFor takes p.using when the copy of a session has applied its log up to an index. It waits for as
// long as an in-sync replica may take for that, and for other snapshots.
func (p *partition) useFor(ctx context.Context, session, reach uint64) error {
	err := p.await(ctx, func() bool { return !p.worker.freezes })
	soon, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err != nil || p.await(soon, func() bool {
		return p.state != nil && p.out == nil && p.log.Session() == session && p.applied >= reach
	}) != nil || !p.use(patience) {
		return fmt.Errorf("this node's copy of %s is not ready up to entry %d", topology.Name(p.index), reach)
	}
	return nil
}

// lenders returns the other in-sync replicas of a partition, beginning with another one for each partition.
func lenders(t *clusterkit.Topology, partition int, self string) []string {
	var all []string
	for _, n := range t.Sources(t.Partitions[partition], self) {
		all = append(all, n.ID)
	}
	first := partition % max(1, len(all))
	return append(all[first:], all[:first]...)
}

// borrow gives an order to one in-sync replica after the other, until take has what comes of it. It
// returns errNotLent if none was of use, or another error of take. Stalled says whether to give up on
// one of which nothing has come for so long.
func (p *partition) borrow(o order, stalled func(time.Duration) bool, take func(*bufio.Reader) error) error {
	for _, node := range lenders(p.h.c.Kit.Snapshot(), p.index, p.h.self) {
		if node == o.to {
			continue
		}
		if err := p.borrowFrom(node, o, stalled, take); !errors.Is(err, errNotLent) {
			return err
		}
	}
	return errNotLent
}

func (p *partition) borrowFrom(
	node string, o order, stalled func(time.Duration) bool, take func(*bufio.Reader) error,
) error {
	t := p.h.c.Kit.Snapshot()
	lender := t.Partitions[p.index].Replica(node)
	if lender == nil || lender.State != clusterkit.ReplicaInSync {
		return errNotLent
	}
	from, had, since := new(progress), int64(0), time.Now()
	ctx, cancel := p.h.while(func() bool {
		if has := from.bytes.Load(); has != had {
			had, since = has, time.Now()
		}
		return slices.Contains(lenders(p.h.c.Kit.Snapshot(), p.index, p.h.self), node) && !stalled(time.Since(since))
	})
	defer cancel()
	stream, done, err := p.h.dial(ctx, node, orders)
	if err != nil {
		return errNotLent
	}
	defer done()
	from.r = stream
	head := p.appendHead(nil, session(t, lender), o.reach, o.session)
	if _, err := stream.Write(append(head, o.to+"\n"...)); err != nil {
		return errNotLent
	}
	return take(bufio.NewReaderSize(from, 64<<10))
}

// progress counts what is read.
type progress struct {
	r     io.Reader
	bytes atomic.Int64
}

func (p *progress) Read(b []byte) (int, error) {
	n, err := p.r.Read(b)
	p.bytes.Add(int64(n))
	return n, err
}

// haveCopied has an in-sync replica bring another one a snapshot. That may take any time: the
// receiver takes one large copy after the other.
func (p *partition) haveCopied(o order) error {
	return p.borrow(o, func(time.Duration) bool { return false }, func(r *bufio.Reader) error {
		if _, err := r.ReadByte(); err != nil {
			wakeup.Sleep(p.h.ctx, copyAgain)
			return errNotLent
		}
		return nil
	})
}

// borrowFile has a primary's file begin anew with the snapshot of an in-sync replica, if a new one is
// due. Other errors than errNotLent are those of the disk.
func (p *partition) borrowFile() error {
	s := p.h.store
	p.files.Lock()
	defer p.files.Unlock()
	p.mu.Lock()
	_, durable := p.state.(Durable)
	due := p.due() && p.log.Leads() != 0 && !durable && p.outgrown()
	o, spent := order{reach: p.applied}, p.spent
	p.mu.Unlock()
	if !due {
		return errNotLent
	}
	stalled := func(d time.Duration) bool {
		return d >= patience && s.weight.Load() > int64(p.h.c.LogSize/hurryAt)
	}
	return p.borrow(o, stalled, func(r *bufio.Reader) error {
		_, head, err := p.h.readHead(r)
		at := replog.Place{Epoch: head[1], Index: head[2]}
		if err != nil || !p.passed(at) {
			return errNotLent
		}
		err = p.replaceFile(at, blamed(func(w io.Writer) error {
			pieces := &pieceReader{r: r, turn: newGate()}
			_, err := io.Copy(w, pieces)
			return err
		}))
		if errors.Is(err, ErrSnapshot) {
			return errNotLent // the lender has said why in its log
		} else if err != nil {
			return err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		log := p.log.Log()
		p.checkpointed(at, weigh(log.Entries()[p.filed-log.Base().Index:at.Index-log.Base().Index]), spent)
		return nil
	})
}

// passed reports whether this copy has applied its log up to a place, since its last checkpoint.
func (p *partition) passed(at replog.Place) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.filed <= at.Index && at.Index <= p.applied && p.log.Has(at)
}
