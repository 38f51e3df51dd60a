// Package kvload runs clients against a cluster of processes that serve GET, PUT and DELETE on /{key}, and checks
// every read. Each client has its own keys and repeats a write until it succeeds, so it knows what a read must return.
package kvload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	clients       = 4
	roundsPerStep = 100
)

// The errors of a wrong read.
var (
	ErrLost     = errors.New("an acknowledged write is missing")
	ErrReturned = errors.New("a deleted key has returned")
)

// Load is a set of running clients.
type Load struct {
	client  *Client
	values  [clients][]string // by client and number of the key; "" if the key is deleted
	rounds  atomic.Int64
	stopped atomic.Bool
	running sync.WaitGroup
}

// Start starts the clients. The first error of one fails the test, and cancels the returned context.
func Start(ctx context.Context, t *testing.T, c *cluster.Cluster) (context.Context, *Load) {
	ctx, cancel := context.WithCancel(ctx)
	l := &Load{client: NewClient(c)}
	t.Cleanup(l.Stop)
	t.Cleanup(cancel)
	for client := range clients {
		l.running.Go(func() {
			for !l.stopped.Load() {
				if err := l.round(ctx, client); err != nil {
					t.Error(err)
					cancel()
					return
				}
				l.rounds.Add(1)
			}
		})
	}
	return ctx, l
}

// Stop waits until each client has finished its round.
func (l *Load) Stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// Rounds returns the number of acknowledged writes. A correct read has followed each.
func (l *Load) Rounds() int64 { return l.rounds.Load() }

// Progress waits until the clients have finished 100 more rounds.
func (l *Load) Progress(ctx context.Context) error {
	goal := l.rounds.Load() + roundsPerStep
	return cluster.Poll(ctx, "the clients", func() error {
		if missing := goal - l.rounds.Load(); missing > 0 {
			return fmt.Errorf("%d rounds are missing", missing)
		}
		return nil
	})
}

// VerifyAll reads every key, including the deleted ones. Call it after Stop.
func (l *Load) VerifyAll(ctx context.Context) error {
	var errs []error
	for client, values := range l.values {
		for number, value := range values {
			errs = append(errs, l.client.Verify(ctx, keyName(client, number), value))
		}
	}
	return errors.Join(errs...)
}

// Values returns the last acknowledged value of each key that is not deleted. Call it after Stop.
func (l *Load) Values() map[string]string {
	present := map[string]string{}
	for client, values := range l.values {
		for number, value := range values {
			if value != "" {
				present[keyName(client, number)] = value
			}
		}
	}
	return present
}

func keyName(client, number int) string { return fmt.Sprintf("key-%d-%d", client, number) }

// choose returns a random number below n.
func choose(n int) int { return rand.N(n) } //#nosec G404 -- the load needs no secrets

// round adds, overwrites or deletes a key, and then verifies a random one.
func (l *Load) round(ctx context.Context, client int) error {
	values := l.values[client]
	method, number, value := http.MethodPut, choose(len(values)+1), fmt.Sprint(choose(math.MaxInt))
	if number == len(values) || choose(3) == 0 {
		number = len(values)
		values = append(values, "")
	} else if choose(2) == 0 {
		method, value = http.MethodDelete, ""
	}
	if _, err := l.client.Do(ctx, method, keyName(client, number), value); err != nil {
		return err
	}
	values[number] = value
	l.values[client] = values
	number = choose(len(values))
	return l.client.Verify(ctx, keyName(client, number), values[number])
}

// Client sends single requests. It is safe for concurrent use.
type Client struct {
	cluster *cluster.Cluster
	http    *http.Client
}

// NewClient returns a client of the running nodes of a cluster.
func NewClient(c *cluster.Cluster) *Client {
	return &Client{cluster: c, http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}}
}

// Verify fails if the first successful read of a key does not return the wanted value.
func (c *Client) Verify(ctx context.Context, key, want string) error {
	got, err := c.Do(ctx, http.MethodGet, key, "")
	switch {
	case err != nil || got == want:
		return err
	case want == "":
		return fmt.Errorf("%w: %s is %q", ErrReturned, key, got)
	}
	return fmt.Errorf("%w: %s is %q, want %q", ErrLost, key, got, want)
}

// Do repeats a request until it succeeds.
func (c *Client) Do(ctx context.Context, method, key, value string) (body string, err error) {
	err = cluster.Poll(ctx, method+" "+key, func() error {
		body, err = c.Try(ctx, method, key, value)
		return err
	})
	return body, err
}

// Try sends a request to a random node, and returns the body of the response, or "" for an absent key.
func (c *Client) Try(ctx context.Context, method, key, value string) (string, error) {
	nodes := c.cluster.Running()
	if len(nodes) == 0 {
		return "", cluster.ErrNotRunning
	}
	url := nodes[choose(len(nodes))].URL(cluster.KV, "/"+key)
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(value))
	if err != nil {
		return "", err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(response.Body)
	err = errors.Join(err, response.Body.Close())
	switch {
	case response.StatusCode == http.StatusOK:
		return string(body), err
	case response.StatusCode == http.StatusNotFound && method == http.MethodGet:
		return "", err
	}
	return "", fmt.Errorf("%s: %s", response.Status, body)
}
