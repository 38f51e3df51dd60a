package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/streams"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// pause is how long a request waits that nobody can answer just now, unless somebody else
// leads its partition before.
const pause = 5 * time.Millisecond

var (
	errConflict = errors.New("the key has changed since it was read")
	errDeadly   = errors.New("two nodes have ended while they carried it out, and no other one is asked")
	errTooOld   = errors.New("the call was made before answers were forgotten, and never carried out")
	// errNobody means that nobody was asked.
	errNobody = errors.New("nobody leads the partition")
)

// hopeless is an error that trying again does not mend. Nobody was asked.
type hopeless struct{ error }

// Unwrap returns the error.
func (h hopeless) Unwrap() error { return h.error }

// broken is an error of a node that was asked, and perhaps has carried the request out.
type broken struct {
	node string
	error
}

// way is how requests reach the primaries of partitions.
type way interface {
	// ready waits until somebody can be asked, or says why that will not be.
	ready(ctx context.Context) error
	// partition returns that of a key; false while nobody knows.
	partition(key string) (index int, ok bool)
	// try has the primary of a key's partition answer once. Errors: errNobody, hopeless;
	// after others it may have been carried out.
	try(ctx context.Context, key string, request []byte) (reply []byte, partition int, err error)
	// active reports whether a node is, as far as is known.
	active(node string) bool
	// version is that of the topology by which try asks.
	version() uint64
	// wait returns when a version is known, or with ctx.
	wait(ctx context.Context, version uint64)
	// over is closed when nobody can be asked any more, which is why.
	over() (closed <-chan struct{}, why error)
}

// asker asks for what tables need.
type asker struct {
	way way

	hearing sync.Mutex
	heard   map[int]*known // by partition
}

// clock returns that of a key's partition, as far as it was heard.
func (a *asker) clock(key string) uint64 {
	p, ok := a.way.partition(key)
	a.hearing.Lock()
	defer a.hearing.Unlock()
	if !ok {
		return 0
	}
	return a.of(p).clock
}

func (a *asker) hear(partition int, clock uint64) {
	a.hearing.Lock()
	defer a.hearing.Unlock()
	k := a.of(partition)
	k.clock = max(k.clock, clock)
}

// changes reports whether a request may change something.
func changes(request []byte) bool {
	switch request[0] {
	case askChange, askFree, askCommand, askMethod:
		return true
	}
	return false
}

// most is how many nodes may die with one request: it is not brought to a third.
const most = 2

// runsCode reports whether the program's own code runs for a request, which may end the process.
func runsCode(request []byte) bool {
	switch request[0] {
	case askCommand, askQuery, askMethod:
		return true
	}
	return false
}

// maxMessage is how many bytes a request or an answer may have: a stream, which all calls share,
// ends with one that is too large.
const maxMessage = wire.MaxBody - 64

// ask has the primary of a key's partition answer, and asks again until somebody does
// or ctx ends. ErrTooOld means that no try was carried out.
func (a *asker) ask(ctx context.Context, key string, request []byte) ([]byte, error) {
	if len(request) > maxMessage {
		return nil, tooLarge(fmt.Errorf("%d bytes", len(request)))
	}
	if err := a.way.ready(ctx); err != nil {
		return nil, err
	}
	t := tries{changes: changes(request)}
	if err := ctx.Err(); err != nil {
		return nil, t.gaveUp(errors.Join(err, deposed(ctx)))
	}
	over, end := a.way.over()
	for died := 0; ; {
		if t.asked != "" && !a.way.active(t.asked) {
			if t.asked, died = "", died+1; died == most && runsCode(request) {
				return nil, t.gaveUp(errDeadly)
			}
		}
		version := a.way.version()
		reply, partition, err := a.way.try(ctx, key, request)
		if err == nil {
			r := fields.Reader{B: reply}
			told := r.Take(1)
			a.hear(partition, r.Uvarint())
			if r.Bad {
				return nil, errMalformed
			}
			if told[0] == tellDone {
				return r.B, nil
			}
			err = t.told(told[0], &r)
		} else {
			err = t.failed(err)
		}
		if err != nil {
			return nil, err
		}
		busy, _ := errors.AsType[BusyError](t.why)
		a.rest(ctx, version, max(pause, busy.After))
		select {
		case <-ctx.Done():
			return nil, t.gaveUp(ctx.Err())
		case <-over:
			return nil, t.gaveUp(end)
		default:
		}
	}
}

// tries is what has become of a request so far.
type tries struct {
	changes bool
	unknown bool   // one may have been carried out
	asked   string // the node that did not answer the last of these
	why     error  // the last one was not, if that is known
}

// gaveUp returns the error of a request that is not tried again.
func (t *tries) gaveUp(err error) error {
	as := ErrUnavailable
	if t.unknown && t.changes {
		as = ErrUnknown
	}
	if t.why != nil {
		as = fmt.Errorf("%w: %w", as, t.why)
	}
	return fmt.Errorf("%w: %w", as, err)
}

// told takes note of an answer other than tellDone. It returns nil if another try may help.
func (t *tries) told(what byte, r *fields.Reader) error {
	switch t.why = nil; {
	case what == tellTooLate && t.unknown:
		return ErrTooLate
	case what == tellTooLate:
		return errTooOld
	case unserved[what] != nil:
		return t.gaveUp(fmt.Errorf("%w: %s", unserved[what], r.B))
	case what == tellBusy:
		t.why = BusyError{After: time.Duration(r.Uvarint())} //#nosec G115 -- unable has written it
	case what == tellDamaged:
		t.why = fmt.Errorf("%w: %s", ErrDamaged, r.B)
	case what == tellElse && len(r.B) > 0:
		t.why = errors.New(string(r.B))
	case what == tellUnknown:
		t.unknown = true
	}
	return refusal(what, r)
}

// failed is told for a try without an answer.
func (t *tries) failed(err error) error {
	if h, ok := errors.AsType[hopeless](err); ok {
		return t.gaveUp(h)
	}
	if errors.Is(err, streams.ErrNoListener) { // or the node is about to end
		t.why = fmt.Errorf("%w or NewLog: %w", ErrNoTable, err)
	}
	if !errors.Is(err, errNobody) {
		t.unknown = true
		if b, ok := errors.AsType[broken](err); ok {
			t.asked = b.node
		}
	}
	return nil
}

// rest waits for the version after this one, or for so long. No try begins in the last moment of
// ctx: it would be cut off, and make an unknown outcome of what was certainly not done.
func (a *asker) rest(ctx context.Context, version uint64, long time.Duration) {
	if end, ok := ctx.Deadline(); !ok || time.Until(end) > long+pause {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, long)
		defer cancel()
	}
	a.way.wait(ctx, version+1)
}

// unserved are the errors of a partition that takes no calls until something is done about it.
var unserved = map[byte]error{tellFatal: ErrFatal, tellFull: ErrFull, tellTooFew: ErrTooFew, tellAsleep: ErrNoTable}

// refusal returns why a call is not carried out, whoever is asked; nil if that is not so.
func refusal(told byte, r *fields.Reader) error {
	switch told {
	case tellConflict:
		return errConflict
	case tellReused:
		return ErrReused
	case tellApart:
		return ErrApart
	case tellFailed:
		as := Error(r.Bytes())
		return failure{string(r.B), as}
	case tellNoTable:
		return fmt.Errorf("%w: %q", ErrNoTable, r.B)
	}
	return nil
}

func (a *asker) change(ctx context.Context, key string, c *change) ([]byte, error) {
	kind := askChange
	if c.frees() {
		kind = askFree
	}
	return a.do(ctx, key, c.call, func(call once.Call) []byte {
		sent := *c
		sent.call = call
		return sent.appendTo(begin(kind, c.key, len(c.key)+len(c.state)))
	})
}

// put is change for who needs no answer.
func (a *asker) put(ctx context.Context, key string, c *change) error {
	_, err := a.change(ctx, key, c)
	return err
}

// begin begins a request, with room for a call and so many bytes more.
func begin(kind byte, key string, more int) []byte {
	return fields.Append(append(make([]byte, 0, len(key)+64+more), kind), key)
}
