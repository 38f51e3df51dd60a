package replica

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// protocol is what programs outside the cluster speak with nodes: the requests that nodes
// make of each other, by package wire.
const protocol = "replica"

// protocolOf is the same for a log.
func protocolOf(log string) string { return protocol + "/log-" + log }

// nearWithin is how long a node waits for the primary when its copy may be too old.
const nearWithin = time.Second

// serveClients answers programs outside the cluster until ctx ends. Serve returns what is
// left to do, and may take long.
func (c *inside) serveClients(
	ctx context.Context, serve func(request []byte, answer func([]byte)) (again func(context.Context)),
) {
	var serving sync.WaitGroup
	defer serving.Wait()
	defer context.AfterFunc(ctx, func() { _ = c.clients.Close() })()
	for {
		stream, err := c.clients.Accept()
		if err != nil {
			return
		}
		serving.Go(func() {
			wire.Serve(ctx, stream, func(request []byte, answer func([]byte)) {
				if again := serve(request, answer); again != nil {
					serving.Go(func() { again(ctx) })
				}
			})
		})
	}
}

// serveClient is answer for somebody whose program may be any: what he asks for concerns a
// table that there is, and the row that it says. It returns what is left to do, and may
// take long.
func (c *core) serveClient(request []byte, answer func([]byte)) func(context.Context) {
	r := fields.Reader{B: request}
	kind, row := r.Take(1), string(r.Bytes())
	table, key := split([]byte(row))
	if changes := !r.Bad && (kind[0] == askChange || kind[0] == askFree); changes {
		change := fields.Reader{B: r.B}
		r.Bad = string(change.Bytes()) != row || change.Uvarint() == raise
	}
	switch {
	case r.Bad:
		answer(refuse(errMalformed))
	case !c.knows(table):
		answer(append(say(tellNoTable, 0), table...))
	case kind[0] == askNear:
		p, err := c.ck.GetPartition(key)
		if err != nil {
			answer(say(tellElse, 0))
			//#nosec G115 -- what is negative is never near
		} else if reply := c.near(p, row, time.Duration(r.Uvarint())); reply != nil {
			answer(reply)
		} else {
			return func(ctx context.Context) { c.serveSure(ctx, key, row, answer) }
		}
	default:
		c.answer(request, answer)
	}
	return nil
}

// serveSure has the primary answer to who has asked this node.
func (c *core) serveSure(ctx context.Context, key, row string, answer func([]byte)) {
	ctx, cancel := context.WithTimeout(ctx, nearWithin)
	defer cancel()
	reply, _, err := c.sure(ctx, key, row)
	if err != nil {
		reply = say(tellElse, 0)
	}
	answer(reply)
}

// knows reports whether the program has declared a table.
func (c *core) knows(table string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tables[table]
}
