package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// The requests that nodes make of a partition's primary: one of these, the row's key, and
// the rest. The first byte of an answer says what has become of it, the partition's clock
// follows. The values are part of the wire form.
const (
	// call, or none, and how much of Maps may come → whether it was answered, and above that bit the epoch;
	// clock, the row's seq, the partition's, value
	askRow      byte = 1
	askChange   byte = 2  // change → what Apply has answered
	askFree     byte = 3  // the same for a change that removes a row
	askWatch    byte = 4  // a partition's seq → its seq, and the row's value, when that has changed since
	askPage     byte = 16 // the row before → SplitAt, the partition's seq, for each row: key, what it has left, value
	askElements byte = 10 // a row's seq, how many, from which on → as many of its Maps' elements
	askDate     byte = 18 // alone, of any node → its calendar
	askLosses   byte = 17 // → how often the partition has lost changes
	// Of a Log, with a key in the place of the row's.
	askCommand byte = 5 // command → the machine's answer
	askQuery   byte = 6 // query → the same; as askSure after the seq of the partition's last command
	// Of a table again, for reads that may be old.
	askNear byte = 7 // nanoseconds → any seq, and the row's value, not older; from any node
	askSure byte = 8 // an epoch, or none → the partition's seq, or 0 in another one; the row's value
	// askMethod: call, whether it is the caller's, its patience, name, arguments → the method's answer
	askMethod byte = 9

	tellDone     byte = 1
	tellConflict byte = 2
	tellTooLate  byte = 3  // ErrTooLate
	tellElse     byte = 5  // and why, if that is known: nothing was done, ask another node, or again
	tellUnknown  byte = 6  // ask again: it is done once
	tellReused   byte = 7  // ErrReused
	tellNoTable  byte = 8  // ErrNoTable
	tellFatal    byte = 10 // ErrFatal, and by what: nothing was done now
	tellTooFew   byte = 11 // ErrTooFew, and how many there are: nothing was done
	tellApart    byte = 12 // ErrApart
	tellFull     byte = 13 // ErrFull, and where: nothing was done
	tellDamaged  byte = 14 // as tellElse, for ErrDamaged
	tellBusy     byte = 15 // and in how many nanoseconds to ask again: nothing was done
	tellAsleep   byte = 16 // ErrNoTable, and which node lacks it: nothing was done
	tellFailed   byte = 9  // an Error, or none, and a text: trying again does not help
)

var (
	errMalformed = errors.New("replica: the message makes no sense")
	errLate      = errors.New("replica: the node has started without tables: declare them before ck.Start")
)

// inside is a node's part: it asks others as primaries, and answers as one.
type inside struct {
	asker
	ck     *clusterkit.ClusterKit
	host   *host.Host
	serve  func(request []byte, answer func([]byte)) // answers as a primary
	clocks clocks                                    // of the partitions that this node leads
	// calendar says when answers may be forgotten.
	calendar calendar
	// clients are the streams of programs outside the cluster.
	clients net.Listener

	mu     sync.Mutex
	wrong  []error
	opened bool
}

// core is what all tables of a node share.
type core struct {
	inside
	watchers watchers
	copies   copies
	methods  methods
	tables   map[string]bool // under mu
	duties   duties
	logger   *slog.Logger
	timed    atomic.Bool // something may be due that sweep has not seen
	raised   uint64      // under mu: the seq that raise was asked for last
}

// join returns the asker of a node, which has the declared table from now on.
func join(ck *clusterkit.ClusterKit, table string, o Options, wrong error) *asker {
	c := ck.Attach(new(core)).(*core)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.host == nil {
		c.tables = make(map[string]bool)
		c.prepare(ck, host.Config{Name: "replica", Open: c.open, Serve: c.answer, Splits: true})
		c.way = c
	}
	c.host.Require(o.MinCopies)
	if c.tables[table] {
		wrong = errors.Join(wrong, errors.New("another table has the same name"))
	}
	c.tables[table] = true
	if wrong == nil {
		return &c.asker
	}
	wrong = fmt.Errorf("replica: table %s: %w", table, wrong)
	if !c.opened {
		c.wrong = append(c.wrong, wrong)
	}
	return &asker{way: barred{c, wrong}}
}

// barred is the way of a table that is wrongly declared: the node's other tables go on.
type barred struct {
	way
	why error
}

func (b barred) ready(context.Context) error { return b.why }

func (c *inside) prepare(ck *clusterkit.ClusterKit, on host.Config) {
	c.way, c.ck, c.serve = c, ck, on.Serve
	c.calendar.machine, c.calendar.used = time.Now, make(chan struct{}, 1)
	on.Kit, on.Serve = ck, func(request []byte, answer func([]byte)) {
		if len(request) == 1 && request[0] == askDate {
			answer(binary.AppendUvarint(say(tellDone, 0), c.calendar.date()))
			return
		}
		c.serve(request, answer)
	}
	c.host = host.New(on)
}

// Open is of clusterkit.Store.
func (c *inside) Open(o clusterkit.Options) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.opened = true
	if err := errors.Join(c.wrong...); err != nil {
		return err
	}
	return c.host.Open(o)
}

// open returns the rows of a partition.
func (c *core) open(partition int) (host.State, error) {
	return newRows(func(key string, last uint64, now row) {
		c.watchers.tell(key, last, now)
		c.duties.changed(partition, key)
		if !c.timed.Load() {
			c.timed.Store(true)
		}
	}), nil
}

func (c *inside) kit() *clusterkit.ClusterKit { return c.ck }

// Open is of clusterkit.Store.
func (c *core) Open(o clusterkit.Options) error {
	clients, err := c.ck.ListenClients(protocol)
	c.clients, c.logger, c.copies.now = clients, o.Logger, o.Clock.Now
	return errors.Join(err, c.inside.Open(o))
}

// Run is of clusterkit.Store.
func (c *core) Run(ctx context.Context) error {
	c.host.Go(c.sweep)
	c.host.Go(c.keepTime)
	c.host.Go(c.followWatchers)
	c.host.Go(func(ctx context.Context) { c.serveClients(ctx, c.serveClient) })
	c.host.Go(c.reconcile)
	c.host.Go(c.methods.end)
	return c.host.Run(ctx)
}

// Gauges is for /metrics.
func (c *inside) Gauges(send func(name, help, store string, value float64)) { c.host.Gauges(send) }

// ready says why no table can answer.
func (c *inside) ready(context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.opened || !c.ck.Snapshot().Founded() {
		return errors.Join(c.wrong...)
	}
	return errLate
}

func (c *inside) over() (<-chan struct{}, error) { return c.ck.Done(), clusterkit.ErrStopped }

func (c *inside) active(node string) bool { return c.ck.Snapshot().Active(node) }

func (c *inside) version() uint64 { return c.host.Version() }

func (c *inside) wait(ctx context.Context, version uint64) { c.host.WaitVersion(ctx, version) }

func (c *inside) partition(key string) (int, bool) {
	p, err := c.ck.GetPartition(key)
	if err != nil {
		return 0, false
	}
	return p.Index, true
}

func (c *inside) try(ctx context.Context, key string, request []byte) (reply []byte, partition int, err error) {
	p, err := c.ck.GetPartition(key)
	if err != nil || p.Serving() == "" {
		return nil, 0, errNobody
	}
	if err := c.host.Asleep(); err != nil {
		return unable(err), p.Index, nil
	}
	if err := deposed(ctx); err != nil && changes(request) {
		return nil, 0, hopeless{err}
	}
	if p.Serving() != c.ck.GetMyNodeID() {
		if reply, err = c.host.Call(ctx, p.Serving(), p.Index, request); err != nil {
			err = broken{p.Serving(), err}
		}
		return reply, p.Index, err
	}
	answer := make(chan []byte, 1)
	c.serve(request, func(b []byte) { answer <- b })
	select {
	case b := <-answer:
		return b, p.Index, nil
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	case <-c.ck.Done():
		return nil, 0, clusterkit.ErrStopped
	}
}

// serve answers as the primary.
func (c *core) answer(request []byte, answer func([]byte)) {
	r := fields.Reader{B: request}
	kind := r.Take(1)
	row := r.Bytes()
	_, key := split(row)
	p, err := c.ck.GetPartition(key)
	switch {
	case r.Bad:
		answer(refuse(errMalformed))
	case err != nil:
		answer([]byte{tellElse, 0})
	case sees(kind[0]) && c.expires(p, string(row), answer):
	case kind[0] == askRow:
		answer(c.row(p, string(row), readCall(&r), int(min(r.Uvarint(), alongAll)))) //#nosec G115 -- bounded
	case kind[0] == askElements:
		answer(c.elements(p, string(row), &r))
	case kind[0] == askMethod:
		c.method(string(row), &r, answer)
	case kind[0] == askSure:
		answer(c.surely(p, string(row), r.Uvarint()))
	case kind[0] == askLosses:
		answer(c.losses(p))
	case kind[0] == askPage:
		answer(c.page(p, string(r.Bytes()), string(r.B)))
	case kind[0] == askWatch:
		c.watch(p, string(row), r.Uvarint(), answer)
	default:
		c.change(p, r.B, kind[0] == askFree, answer)
	}
}

// sees reports whether a request is for what a row is now. Watchers hear of its end anyway.
func sees(kind byte) bool { return kind == askRow || kind == askMethod || kind == askSure }

// say begins an answer.
func say(what byte, clock uint64) []byte {
	return binary.AppendUvarint(append(make([]byte, 0, 64), what), clock)
}

func tooLarge(err error) error {
	return fmt.Errorf("%w: %w: spread it over several keys, or put it into a replica.Map, some elements at a time",
		ErrTooLarge, err)
}

func refuse(err error) []byte { return failed(err, 0) }

// unable answers that nothing was done, and why if that is not to pass soon.
func unable(err error) []byte {
	switch {
	case errors.Is(err, host.ErrFatal):
		return append(say(tellFatal, 0), err.Error()...)
	case errors.Is(err, host.ErrTooFew):
		return append(say(tellTooFew, 0), err.Error()...)
	case errors.Is(err, host.ErrBusy):
		busy, _ := errors.AsType[BusyError](err)
		return binary.AppendUvarint(say(tellBusy, 0), uint64(max(pause, busy.After))) //#nosec G115 -- positive
	case errors.Is(err, host.ErrAsleep):
		return append(say(tellAsleep, 0), err.Error()...)
	case errors.Is(err, host.ErrFull):
		return append(say(tellFull, 0), err.Error()...)
	case errors.Is(err, host.ErrDamaged), errors.Is(err, host.ErrSnapshot):
		return append(say(tellDamaged, 0), err.Error()...)
	case errors.Is(err, host.ErrDoubt):
		return append(say(tellElse, 0), err.Error()...)
	}
	return say(tellElse, 0)
}

// forgotten answers to a call that is neither new nor a repeat.
func forgotten(err error, clock uint64) []byte {
	switch {
	case errors.Is(err, once.ErrTooLate):
		b, _ := errors.AsType[behind](err)
		return say(tellTooLate, max(clock, b.horizon))
	case errors.Is(err, once.ErrReused):
		return say(tellReused, clock)
	}
	return refuse(err)
}

// row answers with a key's row, or with the first answer to a call that was carried
// out.
func (c *core) row(p *clusterkit.Partition, key string, call once.Call, along int) []byte {
	var found row
	var clock, last uint64
	var first []byte
	repeated, known := false, error(nil)
	if err := c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		clock = c.clocks.now(p, r.clock)
		if found, last = r.get(key), r.last; along == alongSome { // for a function
			c.show(r, clock)
		}
		if call.ID != "" {
			first, repeated, known = r.calls.named.Find(call)
		}
	}); err != nil {
		return unable(err)
	}
	switch {
	case known != nil:
		return forgotten(known, clock)
	case repeated:
		return fields.Append(append(say(tellDone, clock), 1, 0, 0, 0), first)
	}
	b := binary.AppendUvarint(say(tellDone, clock), p.Epoch<<1)
	b = binary.AppendUvarint(binary.AppendUvarint(b, clock), found.seq)
	return found.appendTo(binary.AppendUvarint(b, max(last, c.floor(p))), along)
}

// change has a change carried out, which the primary's times go before.
func (c *core) change(p *clusterkit.Partition, change []byte, frees bool, answer func([]byte)) {
	if p.Losses > 0 && c.lifts(p, answer) {
		return
	}
	clock := uint64(0)
	if err := c.host.Lead(p, func(s host.State) { clock = c.clocks.now(p, s.(*rows).clock) }); err != nil {
		answer(unable(err))
		return
	}
	c.propose(p, clock, change, frees, answer)
}

// propose has a change carried out, and answers with what became of it. Clock is that of the
// partition.
func (c *inside) propose(p *clusterkit.Partition, clock uint64, change []byte, frees bool, answer func([]byte)) {
	c.host.Propose(p, c.stamp(clock, change), frees, func(out any, err error) {
		switch {
		case errors.Is(err, host.ErrTooLarge):
			answer(refuse(tooLarge(err)))
			return
		case errors.Is(err, host.ErrUnknown):
			answer(say(tellUnknown, clock))
			return
		case err != nil:
			answer(unable(err))
			return
		}
		switch a := out.(applied); {
		case a.conflict:
			answer(say(tellConflict, clock))
		case a.err != nil:
			answer(forgotten(a.err, clock))
		case len(a.state) > maxMessage:
			answer(refuse(fmt.Errorf("%w: the command was carried out, and its answer has %d bytes: read it in pieces",
				ErrTooLarge, len(a.state))))
		default:
			answer(append(say(tellDone, clock), a.state...))
		}
	})
}
