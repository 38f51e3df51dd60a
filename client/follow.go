package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bearer"
	"github.com/skshohagmiah/clusterkit/internal/timelimit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxMap bounds a map: the largest cluster's is a third of it.
	maxMap = 64 << 20
	// fetchWithin bounds one fetch of a small map; a large one has more.
	fetchWithin = 5 * time.Second
	// hedgeAfter is how long a node may say nothing before the next one is asked as well.
	hedgeAfter = 500 * time.Millisecond
	// fetchPause is the least time between two maps, so that a cluster in turmoil is
	// not asked for every version of its own.
	fetchPause = 5 * time.Millisecond
	// tryMin and tryMax bound the pause after a round of nodes none of which
	// answered.
	tryMin = 20 * time.Millisecond
	tryMax = 2 * time.Second
	// watchFor is how long a node may keep a question for the next map.
	watchFor = 30 * time.Second
	// watchMin and watchMax bound the pause before another node is asked for it, which
	// doubles with each that did not keep the question for as long as steady.
	watchMin = 20 * time.Millisecond
	watchMax = 30 * time.Second
	steady   = 5 * time.Second
)

// follow keeps the map until the client is closed: it fetches it when somebody says that it is
// old, and now and then from any node. One that is cut off from its cluster says for ever that
// nothing has changed. Of all other changes watch learns.
func (c *Client) follow(seeds []string) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watched := c.o.noStreams
	wait := tryMin
	for c.ctx.Err() == nil {
		addr, err := c.fetchAny(seeds, "")
		c.troubled(err)
		if err != nil {
			c.o.logger.Debug("no node answers with a map", "error", err)
			wakeup.Sleep(c.ctx, backOff(&wait, tryMax))
			continue
		}
		wait = tryMin
		if !watched {
			watched = true
			c.mu.Lock()
			c.watches[0].addr = addr
			c.mu.Unlock()
			watching.Go(func() { c.watch(0, addr, seeds) })
			watching.Go(func() { c.watch(1, "", nil) })
		}
		wakeup.Sleep(c.ctx, fetchPause)
		select {
		case <-c.refresh:
		case <-time.After(c.o.poll + rand.N(c.o.poll/5+1)): //#nosec G404 -- jitter is no secret
		case <-c.ctx.Done():
		}
	}
}

// watch is a question for the next map. A client has two, with different nodes: one that hangs
// would not tell that it has been replaced.
type watch struct {
	addr    string
	abandon context.CancelFunc
}

// watch asks a node for the next map, which answers when there is one, and so on until the
// client is closed. Where nobody keeps the question, asking must not become a poll of its own.
func (c *Client) watch(i int, addr string, seeds []string) {
	pause := watchMin
	for c.ctx.Err() == nil {
		known, began := c.Map(), c.now()
		ctx, cancel := context.WithCancel(c.ctx)
		c.mu.Lock()
		other := c.watches[1-i].addr
		if addr == other {
			addr = ""
		}
		c.watches[i] = watch{addr, cancel}
		c.mu.Unlock()
		told := addr != "" && c.fetch(ctx, addr, watchFor) == nil && c.Map() != known
		if told || c.now()-began >= steady { // or its node has died, and others tell what follows
			pause = watchMin
			wakeup.Sleep(ctx, fetchPause)
		} else { // without a node, until the next map at most: it may have one
			wakeup.Sleep(ctx, backOff(&pause, watchMax))
		}
		cancel()
		if !told {
			addr, _ = c.fetchAny(seeds, other) // follow tells why nobody answers
		}
	}
}

// fetchAny fetches the map from the first node that answers, which it returns: the known ones
// in random order, then the seeds, but for one.
func (c *Client) fetchAny(seeds []string, but string) (string, error) {
	var addrs []string
	if m := c.Map(); m != nil {
		for _, n := range m.Nodes {
			if n.Active {
				addrs = append(addrs, n.HTTP)
			}
		}
		rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	}
	return c.fetchFirst(slices.DeleteFunc(append(addrs, seeds...), func(a string) bool { return a == but }))
}

// fetchFirst asks nodes in turn until one has given the map. One that hangs holds up the next for
// hedgeAfter, and is still listened to.
func (c *Client) fetchFirst(addrs []string) (string, error) {
	ctx, found := context.WithCancel(c.ctx)
	defer found()
	var asking sync.WaitGroup
	errs, asked := make([]error, len(addrs)), 0
	for ; asked < len(addrs) && ctx.Err() == nil; asked++ {
		i := asked
		turn, next := context.WithCancel(ctx)
		silent := time.AfterFunc(hedgeAfter, next)
		trace := &httptrace.ClientTrace{GotFirstResponseByte: func() { silent.Stop() }}
		asking.Go(func() {
			defer next()
			defer silent.Stop()
			if err := c.fetch(httptrace.WithClientTrace(ctx, trace), addrs[i], 0); err != nil {
				errs[i] = fmt.Errorf("%s: %w", addrs[i], err)
				return
			}
			found()
		})
		<-turn.Done()
	}
	asking.Wait()
	if c.ctx.Err() != nil {
		return "", ErrClosed
	}
	if i := slices.Index(errs[:asked], nil); i >= 0 {
		return addrs[i], nil
	}
	return "", errors.Join(errs...)
}

func (c *Client) url(addr, path string) string {
	if c.o.tls != nil {
		return "https://" + addr + path
	}
	return "http://" + addr + path
}

// send asks a node's cluster API, and only that. The client's token goes to nodes
// that ask for it, and may be heard by nobody on the way.
func (c *Client) send(req *http.Request) (*http.Response, error) {
	resp, err := bearer.Do(c.http, req, c.o.token, c.o.clear)
	if errors.Is(err, bearer.ErrClear) {
		return nil, &permanentError{
			fmt.Errorf("%w: use WithCertificates or WithTLS, or WithTokenInClear on a network that you trust", err),
		}
	}
	return resp, err
}

// fetch asks one node for the map, or for the next one, on which the node may wait. An unchanged
// one costs a 304.
func (c *Client) fetch(ctx context.Context, addr string, wait time.Duration) error {
	ctx, limit, cancel := timelimit.NewDownload(ctx, fetchWithin+wait)
	defer cancel()
	path, etag := "/cluster", ""
	if m := c.Map(); m != nil {
		etag = m.etag
		if wait > 0 {
			path = fmt.Sprintf("/cluster?version=%d&wait=%s", m.Version, wait)
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url(addr, path), nil)
	if err != nil {
		return err
	}
	if etag != "" {
		req.Header.Set("If-None-Match", etag)
	}
	resp, err := c.send(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	switch resp.StatusCode {
	case http.StatusNotModified:
		return nil
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return &permanentError{
			fmt.Errorf("GET /cluster answers %d: give WithAuthToken the cluster's token", resp.StatusCode),
		}
	default:
		return fmt.Errorf("GET /cluster answers %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(limit.Reader(resp.Body), maxMap+1))
	if err != nil {
		return err
	}
	if len(body) > maxMap {
		return fmt.Errorf("the map is larger than %d bytes", maxMap)
	}
	if m := c.Map(); m != nil && m.etag != etag && m.etag == resp.Header.Get("ETag") {
		return nil // another node was quicker
	}
	m, err := parseMap(body, c.o.service)
	if err != nil {
		return err
	}
	m.etag = resp.Header.Get("ETag")
	old := c.current.Load()
	if old != nil && old.ClusterID != m.ClusterID {
		return fmt.Errorf("the node belongs to another cluster (%s, ours is %s)", m.ClusterID, old.ClusterID)
	}
	c.publish(m)
	if old := c.current.Load(); old.Version > m.Version && wait == 0 {
		return fmt.Errorf("the node is behind: version %d, known is %d", m.Version, old.Version)
	}
	return nil
}

// parseMap decodes GET /cluster.
func parseMap(body []byte, service string) (*Map, error) {
	var d topology.Document
	if err := json.Unmarshal(body, &d); err != nil {
		return nil, fmt.Errorf("client: GET /cluster: %w: is this a ClusterKit HTTP address?", err)
	}
	return newMap(&d, service)
}
