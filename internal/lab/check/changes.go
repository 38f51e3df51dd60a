package check

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Changes creates, overwrites and deletes keys in rounds, each of which ends with Verify. A key changes at most once
// in a round, so no later write can hide a loss, and a write is safe to repeat.
//
// The zero value is ready for use. Make and Wait are safe for concurrent use, but Verify must not overlap with them.
type Changes struct {
	mu        sync.Mutex
	started   int       // the changes of all rounds
	changed   []*record // the keys with an acknowledged change in this round
	unchanged []*record
}

// record is a key with its last change. An empty value means that the key is absent.
type record struct {
	key, value, previous string
	sent                 time.Time
}

// Make makes one change, and repeats it until it is acknowledged or ctx ends. The first round only creates keys.
func (c *Changes) Make(ctx context.Context, client cluster.Client) error {
	r := c.next()
	err := cluster.Poll(ctx, "a write of "+r.key, func() error {
		r.sent = time.Now()
		if r.value == "" {
			return client.Delete(ctx, r.key)
		}
		return client.Set(ctx, r.key, r.value)
	})
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed = append(c.changed, r)
	return nil
}

// next chooses a new key, an overwrite and a delete in turn.
func (c *Changes) next() *record {
	const create, remove, kinds = 0, 2, 3
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started++
	number := strconv.Itoa(c.started)
	r := &record{key: "key-" + number, value: "value-" + number}
	if c.started%kinds == create || len(c.unchanged) == 0 {
		return r
	}
	r.key, r.previous = c.unchanged[0].key, c.unchanged[0].value
	c.unchanged = c.unchanged[1:]
	if c.started%kinds == remove {
		r.value = ""
	}
	return r
}

// Wait waits until count more changes have been acknowledged.
func (c *Changes) Wait(ctx context.Context, count int) error {
	c.mu.Lock()
	want := len(c.changed) + count
	c.mu.Unlock()
	return cluster.Poll(ctx, "acknowledgements", func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.changed) < want {
			return fmt.Errorf("%d are missing", want-len(c.changed))
		}
		return nil
	})
}

// Verify reads the keys of all rounds, and returns how many changes this round has made and lost. Every key must have
// its last value. It may have its previous one only if it changed in this round, and mayLose returns true for the time
// at which the change was sent. A nil mayLose allows no loss.
func (c *Changes) Verify(
	ctx context.Context, client cluster.Client, mayLose func(key string, sent time.Time) bool,
) (made, lost int, err error) {
	records := slices.Concat(c.unchanged, c.changed)
	var keys []string
	for _, r := range records {
		keys = append(keys, r.key)
	}
	values, err := readAll(ctx, client, keys)
	if err != nil {
		return 0, 0, err
	}
	for i, r := range records {
		switch isRecent := i >= len(c.unchanged); {
		case values[i] == r.value:
		case values[i] == r.previous && isRecent && mayLose != nil && mayLose(r.key, r.sent):
			r.value = r.previous // The lost change must not return in a later round.
			lost++
		default:
			return 0, 0, fmt.Errorf("%s is %q, want %q, which has replaced %q", r.key, values[i], r.value, r.previous)
		}
	}
	made = len(c.changed)
	c.changed, c.unchanged = nil, records
	return made, lost, nil
}
