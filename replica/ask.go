package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/once"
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

// ask has the primary of a key's partition answer, and asks again until somebody does
// or ctx ends. ErrTooOld means that no try was carried out.
func (a *asker) ask(ctx context.Context, key string, request []byte) ([]byte, error) {
	if err := a.way.ready(ctx); err != nil {
		return nil, err
	}
	changes := changes(request)
	unknown, why := false, ""
	gaveUp := func(err error) error {
		as := ErrUnavailable
		if unknown && changes {
			as = ErrUnknown
		}
		if why != "" {
			as = fmt.Errorf("%w: %s", as, why)
		}
		return fmt.Errorf("%w: %w", as, err)
	}
	over, end := a.way.over()
	for asked, died := "", 0; ; {
		if asked != "" && !a.way.active(asked) {
			if asked, died = "", died+1; died == most && runsCode(request) {
				return nil, gaveUp(errDeadly)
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
			switch told[0] {
			case tellDone:
				return r.B, nil
			case tellTooLate:
				if unknown {
					return nil, ErrTooLate
				}
				return nil, errTooOld
			case tellFatal, tellTooFew:
				return nil, gaveUp(fmt.Errorf("%w: %s", unserved[told[0]], r.B))
			case tellElse:
				why = string(r.B)
			default:
				if err := refusal(told[0], &r); err != nil {
					return nil, err
				}
			}
			unknown = unknown || told[0] == tellUnknown
		} else if h, ok := errors.AsType[hopeless](err); ok {
			return nil, gaveUp(h)
		} else if !errors.Is(err, errNobody) {
			unknown = true
			if b, ok := errors.AsType[broken](err); ok {
				asked = b.node
			}
		}
		a.rest(ctx, version)
		select {
		case <-ctx.Done():
			return nil, gaveUp(ctx.Err())
		case <-over:
			return nil, gaveUp(end)
		default:
		}
	}
}

// rest waits for the version after this one, or for a pause. No try begins in the last moment of
// ctx: it would be cut off, and make an unknown outcome of what was certainly not done.
func (a *asker) rest(ctx context.Context, version uint64) {
	if end, ok := ctx.Deadline(); !ok || time.Until(end) > 2*pause {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, pause)
		defer cancel()
	}
	a.way.wait(ctx, version+1)
}

// unserved are the errors of a partition that takes no calls until something is done about it.
var unserved = map[byte]error{tellFatal: ErrFatal, tellTooFew: ErrTooFew}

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
	case tellRefused:
		return errors.New(string(r.B))
	}
	return nil
}

func (a *asker) change(ctx context.Context, key string, c *change) ([]byte, error) {
	kind := askChange
	if c.state == "" {
		kind = askFree
	}
	return a.do(ctx, key, c.call, func(call once.Call) []byte {
		sent := *c
		sent.call = call
		return sent.appendTo(begin(kind, c.key, len(c.key)+len(c.state)))
	})
}

// put has a change carried out that has no name of the caller's, and no condition.
func (a *asker) put(ctx context.Context, key string, c *change) error {
	_, err := a.change(ctx, key, c)
	return err
}

// begin begins a request, with room for a call and so many bytes more.
func begin(kind byte, key string, more int) []byte {
	return fields.Append(append(make([]byte, 0, len(key)+64+more), kind), key)
}
