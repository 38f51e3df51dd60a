package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
)

// Log has the Machines of all replicas of a partition apply the same commands in the same
// order. It is for states in a storage engine of your own; for others there is Table. Its
// methods may be called concurrently, on any node.
//
// A command has at most 1 MiB. Answers are remembered for some minutes: keep them short.
type Log struct {
	inside
	name     string
	open     func(partition int) (Machine, error)
	volatile bool
	splits   bool
	keys     func(command []byte) iter.Seq[string]
	frees    func(command []byte) bool
	copies   copies
}

// NewLog declares a log, on every node and before ck.Start. Open returns the machine of a
// partition: an empty one, or what a Durable one has on disk. It is called again when a
// partition comes back, and for a copy of one that is not Durable.
//
// A new log may come by a rolling restart: until the last node has it, calls end with ErrNoTable.
// From then on a program that lacks it is refused.
//
// What is wrong is an error of ck.Start.
func NewLog(ck *clusterkit.ClusterKit, name string, open func(partition int) (Machine, error), o LogOptions) *Log {
	l := &Log{name: name, open: open, splits: o.Splits, keys: o.Keys, frees: o.Frees}
	l.prepare(ck, host.Config{
		Name: "log-" + name, Open: l.state, Serve: l.answer, Lag: uint64(max(0, o.Lag)), Gather: o.Gather,
		MinCopies: o.MinCopies, Splits: o.Splits, OnLoss: o.OnLoss, Blocks: true,
	})
	all := ck.Attach(new(logs)).(*logs)
	all.mu.Lock()
	defer all.mu.Unlock()
	if slices.ContainsFunc(all.all, func(other *Log) bool { return other.name == name }) {
		l.wrong = append(l.wrong, fmt.Errorf("replica: two logs are named %s", name))
	}
	if strings.ContainsFunc(name, func(r rune) bool { return r == '/' || r == '\\' || !unicode.IsPrint(r) }) {
		l.wrong = append(l.wrong, fmt.Errorf("%w: the name %q is that of a folder too: use printable characters, "+
			"and no slash", clusterkit.ErrInvalid, name))
	}
	all.all = append(all.all, l)
	return l
}

// Do has a command of a key carried out by all replicas of the key's partition, once, and
// returns the answer of their machines. With the option ID that holds for all tries of the
// caller's. What a failover may lose is said at LogOptions.Lag: by default nothing.
//
// Errors: ErrUnavailable and ErrUnknown with that of ctx; ErrTooLate, ErrReused, ErrApart; others
// say what is wrong with the command.
func (l *Log) Do(ctx context.Context, key string, body []byte, o ...Option) ([]byte, error) {
	asked := func(o *options) { o.asked = append(o.asked, "do", body) }
	name, err := nameOf(l.name, key, append(slices.Clip(o), asked))
	if err != nil {
		return nil, err
	}
	return l.do(ctx, key, name, func(call once.Call) []byte {
		c := command{call: call, named: name.ID != "", body: body}
		return c.appendTo(begin(askCommand, key, len(body)))
	})
}

// Read has the machine of the key's partition answer a query, with every command in it that
// was answered before. Errors: ErrUnavailable with that of ctx, and that of the machine.
func (l *Log) Read(ctx context.Context, key string, query []byte) ([]byte, error) {
	return l.ask(ctx, key, append(fields.Append([]byte{askQuery}, key), query...))
}

// state opens the machine of a partition.
func (l *Log) state(partition int) (host.State, error) {
	m, err := l.open(partition)
	if err != nil {
		return nil, err
	}
	if _, ok := m.(Splitter); l.splits && !ok {
		return nil, fmt.Errorf("the machine, a %T, is no Splitter: "+
			"it needs Clone and Keep, or leave LogOptions.Splits out", m)
	}
	s := &commands{machine: m}
	kept, ok := m.(Durable)
	if !ok {
		return s, nil
	}
	if l.volatile {
		return nil, errors.New("the machine is Durable, and the node is not: leave Options.Volatile out")
	}
	d := &durable{s, kept}
	return d, d.load()
}

// answer answers as the primary.
func (l *Log) answer(request []byte, answer func([]byte)) {
	r := fields.Reader{B: request}
	kind := r.Take(1)
	p, err := l.ck.GetPartition(string(r.Bytes()))
	var c command
	if well := (fields.Reader{B: r.B}); kind != nil && kind[0] == askCommand {
		c.call, c.named = readCall(&well), well.Uvarint() == 1
		c.body, r.Bad = well.B, r.Bad || well.Bad
	}
	switch {
	case r.Bad:
		answer(refuse(errMalformed))
		return
	case err != nil:
		answer([]byte{tellElse, 0})
		return
	}
	apart, frees, err := l.inspect(p, c.body)
	switch {
	case err != nil:
		answer(refuse(err))
	case kind[0] == askCommand && !apart:
		l.carryOut(p, r.B, frees, answer)
	case kind[0] == askCommand: // unless it repeats what was carried out when the keys were together
		known := false
		if clock, ok := l.read(p, request, answer, func(s *commands) {
			_, found, wrong := s.calls.look(c.call, c.named)
			known = found || wrong != nil
		}); ok && known {
			l.carryOut(p, r.B, frees, answer)
		} else if ok {
			answer(say(tellApart, clock))
		}
	default:
		l.query(p, request, r.B, answer)
	}
}

// carryOut has a command applied. It does not wait for the machine.
func (l *Log) carryOut(p *clusterkit.Partition, command []byte, frees bool, answer func([]byte)) {
	var clock uint64
	if err := l.host.Lead(p, func(s host.State) { clock = l.clocks.now(p, commandsOf(s).clock.Load()) }); err != nil {
		answer(unable(err))
		return
	}
	l.propose(p, clock, command, frees, answer)
}

// query has the machine answer the query of a request.
func (l *Log) query(p *clusterkit.Partition, request, query []byte, answer func([]byte)) {
	var last uint64
	var found []byte
	var err error
	clock, ok := l.read(p, request, answer, func(s *commands) {
		last = s.last()
		found, err = s.query(query)
	})
	switch {
	case !ok:
	case err != nil:
		answer(refuse(err))
	case request[0] == askSure:
		answer(append(binary.AppendUvarint(say(tellDone, clock), last), found...))
	default:
		answer(append(say(tellDone, clock), found...))
	}
}

// read calls look with the state of a partition that this node leads, and returns its clock. If it
// cannot, it sees to the answer: the request is refused, or served anew when the machine has applied.
func (l *Log) read(
	p *clusterkit.Partition, request []byte, answer func([]byte), look func(*commands),
) (clock uint64, ok bool) {
	err := l.host.Read(p, func(state host.State) {
		s := commandsOf(state)
		clock = l.clocks.now(p, s.clock.Load())
		look(s)
	})
	ok = err == nil
	if errors.Is(err, host.ErrApplying) {
		kept := bytes.Clone(request)
		err = l.host.AfterApply(p.Index, len(kept), func() { l.answer(kept, answer) })
	}
	if err != nil {
		answer(unable(err))
	}
	return clock, ok
}

// inspect reports whether a command changes keys of other partitions, and whether it frees room.
func (l *Log) inspect(p *clusterkit.Partition, command []byte) (apart, frees bool, err error) {
	if len(command) == 0 {
		return false, false, nil
	}
	defer caught(&err)
	return l.keys != nil && l.apart(p, command), l.frees != nil && l.frees(command), nil
}

func (l *Log) apart(p *clusterkit.Partition, command []byte) bool {
	for key := range l.keys(command) {
		if of, err := l.ck.GetPartition(key); err != nil || of.Index != p.Index {
			return true
		}
	}
	return false
}

// logs are those of a node: a clusterkit.Store.
type logs struct {
	mu  sync.Mutex
	all []*Log
}

// Open is of clusterkit.Store.
func (l *logs) Open(o clusterkit.Options) error {
	for _, log := range l.all {
		log.volatile, log.copies.now = o.Volatile, o.Clock.Now
		clients, err := log.ck.ListenClients(protocolOf(log.name))
		log.clients = clients
		if err := errors.Join(err, log.Open(o)); err != nil {
			return fmt.Errorf("replica: log %s: %w", log.name, err)
		}
	}
	return nil
}

// Gauges is for /metrics.
func (l *logs) Gauges(send func(name, help, store string, value float64)) {
	for _, log := range l.all {
		log.host.Gauges(send)
	}
}

// Run is of clusterkit.Store.
func (l *logs) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	errs := make([]error, len(l.all))
	for i, log := range l.all {
		log.host.Go(log.keepTime)
		log.host.Go(func(ctx context.Context) { log.serveClients(ctx, log.serveClient) })
		running.Go(func() {
			errs[i] = log.host.Run(ctx)
			stop() // one that has broken ends the node
		})
	}
	running.Wait()
	return errors.Join(errs...)
}
