package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

const (
	// replaceWithin bounds the replacement of all nodes.
	replaceWithin = 20 * time.Minute
	// valueBytes is the size of one value of the state.
	valueBytes = 64 << 10
	// fillers write the state, and read it back, side by side.
	fillers = 48
	// steady writers write while nodes are replaced, each to a key of its own, and
	// pause for writeEvery after each write.
	steady     = 4
	writeEvery = 5 * time.Millisecond
	// hiccup is how long a write may take.
	hiccup = 250 * time.Millisecond
)

// replace replaces every node of a cluster with data by the safe way: the old one is
// told to leave, and when it has ended a new one joins. It compares the time with
// that of another build, if one is given.
func (b *bench) replace(ctx context.Context) error {
	took, err := b.replaceAll(ctx, b.binary)
	if err != nil || b.before == "" {
		return err
	}
	before, err := b.replaceAll(ctx, b.before)
	if err != nil {
		return fmt.Errorf("the build before: %w", err)
	}
	b.hold(took <= before/2, fmt.Sprintf("%.2f", took.Seconds()/before.Seconds()),
		"replacement of all nodes: ≤ 0.5 of the time before")
	return nil
}

// replaceAll returns the time from the first command until the cluster is whole.
func (b *bench) replaceAll(ctx context.Context, binary string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, replaceWithin)
	defer cancel()
	c, err := b.clusterOf(ctx, binary)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	s := newStoreClient(c)
	if err := s.fill(ctx, b.state<<20/valueBytes); err != nil {
		return 0, err
	}
	writing, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	defer func() { stop(); writers.Wait() }()
	logs := make([]written, steady)
	for i := range logs {
		writers.Go(func() { logs[i] = s.keepWriting(writing, i) })
	}
	began := time.Now()
	for _, old := range slices.Clone(c.Nodes) {
		if err := replaceOne(ctx, c, s, old); err != nil {
			return 0, fmt.Errorf("replacing %s: %w", old.ID, err)
		}
		fmt.Printf("  %s is replaced after %s\n", old.ID, text(time.Since(began)))
	}
	if err := c.Settled(ctx); err != nil {
		return 0, err
	}
	took := time.Since(began)
	stop()
	writers.Wait()
	lost, slowest := s.missing(ctx, b.state<<20/valueBytes), []time.Duration(nil)
	for i, l := range logs {
		slowest = append(slowest, l.took...)
		if got, err := s.get(ctx, steadyKey(i)); err != nil || got != l.last {
			lost++
		}
	}
	b.report(fmt.Sprintf("all of 5 nodes with %d MB replaced → whole", b.state), []time.Duration{took}, bar{})
	b.report("  one write meanwhile → acknowledged", slowest, bar{})
	if binary == b.binary {
		b.hold(lost == 0, fmt.Sprint(lost), "lost while nodes are replaced: 0")
		worst := slices.Max(slowest)
		b.hold(worst <= hiccup, text(worst), "longest write meanwhile: ≤ %v", hiccup)
	}
	return took, nil
}

// replaceOne has a node leave, and a new one join when its process has ended.
func replaceOne(ctx context.Context, c *procs.Cluster, s *storeClient, old *procs.Node) error {
	if err := c.Post(ctx, "/nodes/"+old.ID+"/leave", nil); err != nil {
		return err
	}
	for old.Running() {
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	member := c.Alive()[0]
	n, err := c.Add()
	if err != nil {
		return err
	}
	n.Setenv("JOIN_ADDR", member.HTTP)
	if err := n.Start(); err != nil {
		return err
	}
	if err := c.AwaitReady(ctx, n); err != nil {
		return err
	}
	s.use(c)
	return os.RemoveAll(old.Dir)
}

// errAbsent: the store has no such key.
var errAbsent = errors.New("no such key")

// storeClient asks any node, and the next one when that fails.
type storeClient struct {
	client http.Client
	nodes  atomic.Pointer[[]string]
	noise  []byte
}

func newStoreClient(c *procs.Cluster) *storeClient {
	raw := make([]byte, 1<<20)
	_, _ = rand.Read(raw) // never fails
	s := &storeClient{noise: []byte(base64.StdEncoding.EncodeToString(raw))}
	s.client = http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * fillers}}
	s.use(c)
	return s
}

// use has the running nodes asked from now on.
func (s *storeClient) use(c *procs.Cluster) {
	var urls []string
	for _, n := range c.Alive() {
		urls = append(urls, n.KVURL(""))
	}
	s.nodes.Store(&urls)
}

// do asks one node after the other until one answers.
func (s *storeClient) do(ctx context.Context, first int, method, path string, body []byte) ([]byte, error) {
	for i := first; ; i++ {
		nodes := *s.nodes.Load()
		answer, err := s.ask(ctx, method, nodes[i%len(nodes)]+path, body)
		if err == nil || errors.Is(err, errAbsent) || ctx.Err() != nil {
			return answer, err
		}
		if i%len(nodes) == len(nodes)-1 {
			_ = sleep(ctx, time.Millisecond) // the next try tells
		}
	}
}

func (s *storeClient) ask(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	answer, err := io.ReadAll(resp.Body)
	if resp.StatusCode == http.StatusNotFound {
		return nil, errAbsent
	}
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, answer)
	}
	return answer, err
}

func (s *storeClient) set(ctx context.Context, first int, key, value string) error {
	_, err := s.do(ctx, first, http.MethodPost, "/kv/set", fmt.Appendf(nil, `{"key":%q,"value":%q}`, key, value))
	return err
}

func (s *storeClient) get(ctx context.Context, key string) (string, error) {
	b, err := s.do(ctx, 0, http.MethodGet, "/kv/get?key="+key, nil)
	if err != nil {
		return "", err
	}
	var answer struct{ Value string }
	err = json.Unmarshal(b, &answer)
	return answer.Value, err
}

// value is that of the state's key with this number.
func (s *storeClient) value(n int) string {
	at := n * 7919 % (len(s.noise) - valueBytes)
	return string(s.noise[at : at+valueBytes])
}

// each calls f for every number below n, some at a time, and counts its errors.
func each(n int, f func(int) error) (failed int, last error) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for w := range fillers {
		wg.Go(func() {
			for i := w; i < n; i += fillers {
				if err := f(i); err != nil {
					mu.Lock()
					failed, last = failed+1, err
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	return failed, last
}

func stateKey(n int) string { return fmt.Sprintf("state-%d", n) }

// fill writes the state.
func (s *storeClient) fill(ctx context.Context, values int) error {
	_, err := each(values, func(i int) error { return s.set(ctx, i, stateKey(i), s.value(i)) })
	return err
}

// missing counts what is not there any more of the state.
func (s *storeClient) missing(ctx context.Context, values int) int {
	lost, _ := each(values, func(i int) error {
		got, err := s.get(ctx, stateKey(i))
		if err == nil && got != s.value(i) {
			err = fmt.Errorf("%s has another value", stateKey(i))
		}
		return err
	})
	return lost
}

// written is what one writer did.
type written struct {
	took []time.Duration // per write, from the first try to the acknowledgement
	last string          // acknowledged
}

func steadyKey(writer int) string { return fmt.Sprintf("steady-%d", writer) }

// keepWriting writes numbers to one key until ctx ends. What is under way then is
// written to its end.
func (s *storeClient) keepWriting(ctx context.Context, writer int) written {
	var w written
	for n := 0; ctx.Err() == nil; n++ {
		began := time.Now()
		if s.setWhole(ctx, writer+n, steadyKey(writer), fmt.Sprint(n)) == nil {
			w.last = fmt.Sprint(n)
		}
		w.took = append(w.took, time.Since(began))
		_ = sleep(ctx, writeEvery) // the loop looks
	}
	return w
}

// setWhole is set, whatever becomes of ctx, for a minute at most.
func (s *storeClient) setWhole(ctx context.Context, first int, key, value string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), within)
	defer cancel()
	return s.set(ctx, first, key, value)
}
