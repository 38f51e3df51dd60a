package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// byHand is the baseline: the ingester as a user wrote it when package workload had only routes and jobs. It makes one
// call of a route for each partition of a batch, reports the load of each sample, has one mutex, and sends a checkpoint
// to the followers every second. Do not optimize it. It omits the hooks that hand a partition over, because no
// partition moves while it is measured.
type byHand struct {
	ck      *clusterkit.ClusterKit
	route   http.Handler
	peers   *http.Client
	anchors sync.Map // from the index of a partition to one of its keys

	mu     sync.Mutex
	shards map[int]sums
}

func declareRoutes(ck *clusterkit.ClusterKit, mux *http.ServeMux) error {
	h := &byHand{ck: ck, shards: make(map[int]sums)}
	h.route = workload.Route(ck, "partition", h.anchorOf, http.HandlerFunc(h.servePartition))
	mux.Handle("POST /push", respond(h.push))
	mux.Handle("GET /total", respond(h.total))
	return h.declareCheckpoints()
}

func partitionOf(r *http.Request) int {
	index, _ := strconv.Atoi(r.URL.Query().Get("partition")) // Only this program sends such requests.
	return index
}

// anchorOf returns a key of the request's partition, because a route takes only keys.
func (h *byHand) anchorOf(r *http.Request) string {
	index := partitionOf(r)
	if key, ok := h.anchors.Load(index); ok {
		return key.(string)
	}
	for i := 0; ; i++ {
		key := "anchor-" + strconv.Itoa(i)
		p, err := h.ck.GetPartition(key)
		if err != nil {
			return ""
		}
		if p.Index == index {
			h.anchors.Store(index, key)
			return key
		}
	}
}

func (h *byHand) with(partition int, f func(sums)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.shards[partition] == nil {
		h.shards[partition] = make(sums)
	}
	f(h.shards[partition])
}

func (h *byHand) clone(partition int) (clone sums) {
	h.with(partition, func(s sums) { clone = maps.Clone(s) })
	return clone
}

// servePartition runs on the primary. POST adds samples, and GET returns the partition's total.
func (h *byHand) servePartition(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		_, _ = fmt.Fprint(w, h.clone(partitionOf(r)).total()) // The caller notices a broken response.
		return
	}
	batch := make(sums)
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		s := parseSample(lines.Text())
		batch[s.Series] += s.Value
		h.ck.ReportLoad(s.Series, 1)
	}
	h.with(partitionOf(r), func(s sums) {
		for series, value := range batch {
			s[series] += value
		}
	})
}

// scatter calls the route concurrently with the body of each partition, and returns the responses.
func (h *byHand) scatter(ctx context.Context, method string, bodies map[int]string) ([]string, error) {
	responses, errs := make([]string, len(bodies)), make([]error, len(bodies))
	var calls sync.WaitGroup
	started := 0
	for index, body := range bodies {
		i := started
		started++
		calls.Go(func() {
			responses[i], errs[i] = callRoute(ctx, h.route, method, "partition="+strconv.Itoa(index), body)
		})
	}
	calls.Wait()
	return responses, errors.Join(errs...)
}

// callRoute returns the body of a route's response. A route is only a handler, so a recorder stands in for a client.
func callRoute(ctx context.Context, route http.Handler, method, query, body string) (response string, err error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://shards/?"+query, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	defer func() { // A route panics with http.ErrAbortHandler, and no server recovers in this goroutine.
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the route has panicked: %v", cause)
		}
	}()
	recorder := httptest.NewRecorder()
	route.ServeHTTP(recorder, request)
	if recorder.Code != http.StatusOK {
		return "", fmt.Errorf("status %d: %s", recorder.Code, recorder.Body)
	}
	return recorder.Body.String(), nil
}

func (h *byHand) push(r *http.Request) (struct{}, error) {
	bodies := make(map[int]string)
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		series, _, _ := strings.Cut(lines.Text(), " ")
		p, err := h.ck.GetPartition(series)
		if err != nil {
			return struct{}{}, err
		}
		bodies[p.Index] += lines.Text() + "\n"
	}
	_, err := h.scatter(r.Context(), http.MethodPost, bodies)
	return struct{}{}, err
}

func (h *byHand) total(r *http.Request) (total int64, _ error) {
	all := make(map[int]string)
	for index := range len(h.ck.Snapshot().Partitions) {
		all[index] = ""
	}
	responses, err := h.scatter(r.Context(), http.MethodGet, all)
	for _, response := range responses {
		sum, parseErr := strconv.ParseInt(response, 10, 64)
		total, err = total+sum, errors.Join(err, parseErr)
	}
	return total, err
}

func (h *byHand) declareCheckpoints() error {
	const stream = "checkpoints"
	listener, err := h.ck.Streams().Listen(stream)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: respond(h.install), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }() // Serve returns when the node stops.
	h.peers = &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			id, _, _ := strings.Cut(addr, ":")
			return h.ck.Streams().Dial(ctx, id, stream)
		},
	}}
	workload.RunOnPrimary(h.ck, "checkpoint", func(ctx context.Context, index int, _ clusterkit.FencingToken) error {
		for cluster.Sleep(ctx, time.Second) == nil {
			if err := h.checkpoint(ctx, index); err != nil && ctx.Err() == nil {
				slog.Warn("checkpoint failed", "partition", index, "error", err)
			}
		}
		return nil
	})
	return nil
}

func (h *byHand) checkpoint(ctx context.Context, partition int) error {
	p, err := h.ck.PartitionByID(topology.PartitionID(partition))
	if err != nil {
		return err
	}
	var saved bytes.Buffer
	if err := h.clone(partition).save(&saved); err != nil {
		return err
	}
	for _, node := range h.ck.GetNodes(p) {
		if node.ID != h.ck.GetMyNodeID() {
			url := fmt.Sprintf("http://%s/?partition=%d", node.ID, partition)
			err = errors.Join(err, h.put(ctx, url, saved.Bytes()))
		}
	}
	return err
}

func (h *byHand) put(ctx context.Context, url string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := h.peers.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	message, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("PUT %s: %s: %s", url, response.Status, message)
	}
	return err
}

// install keeps a checkpoint, unless this node has more. Samples are positive, so the total serves as a version.
func (h *byHand) install(r *http.Request) (struct{}, error) {
	loaded, err := loadSums(r.Body)
	if err != nil {
		return struct{}{}, err
	}
	partition, total := partitionOf(r), loaded.total()
	h.mu.Lock()
	defer h.mu.Unlock()
	if total > h.shards[partition].total() {
		h.shards[partition] = loaded
	}
	return struct{}{}, nil
}
