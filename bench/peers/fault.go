package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// A fault is something that befalls the owner of a key.
type fault struct {
	name string
	hit  func(ctx context.Context, s store, owner *procs.Process) error
	// mend brings the owner back once others serve its keys; nil if hit does.
	mend func(owner *procs.Process) error
}

var faults = []fault{
	{"kill", func(_ context.Context, _ store, p *procs.Process) error { return p.Kill() }, (*procs.Process).Start},
	{"hang", func(_ context.Context, _ store, p *procs.Process) error { return p.Pause() }, (*procs.Process).Resume},
	{"restart", func(ctx context.Context, s store, p *procs.Process) error {
		return errors.Join(s.retire(ctx, p), p.Start())
	}, nil},
}

const (
	// pace is how often a write begins while faults are timed, whatever has become of
	// those before: a client that clings to a dead node holds up nobody but itself.
	pace = 4 * time.Millisecond
	// patience is how long a write is tried by its client.
	patience = 5 * time.Second
	// calm is how long writes go on before a fault, and after it.
	calm = 500 * time.Millisecond
	// gone is how long a fault may take, until all is well again.
	gone = time.Minute
)

// damage is what a fault has cost the clients of the owner's keys.
type damage struct {
	// The longest times in which no write was acknowledged: from the fault until others have served
	// for a calm, and from then until the owner is back and in sync.
	outage, back time.Duration
	lost         int // acknowledged writes that are missing afterwards
}

// hurt has a fault befall the owner of a key.
func hurt(ctx context.Context, s store, f fault) (d damage, err error) {
	ctx, cancel := context.WithTimeout(ctx, gone)
	defer cancel()
	if err := s.settled(ctx); err != nil {
		return d, err
	}
	owners, err := s.owners(ctx)
	if err != nil {
		return d, err
	}
	victim := owners(f.name)
	w := &writer{store: s}
	writing, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		w.run(writing, func(i int) string {
			return fmt.Sprintf("%s-%d", f.name, i)
		}, func(key string) bool { return owners(key) == victim })
	})
	began, err := w.strike(ctx, f, victim)
	over := time.Now()
	if err == nil && f.mend != nil {
		err = f.mend(victim)
	}
	if err == nil {
		err = errors.Join(s.settled(ctx), w.served(ctx))
	}
	ended := time.Now()
	stop()
	running.Wait()
	if err != nil {
		return d, fmt.Errorf("%s: %w", f.name, err)
	}
	if f.mend == nil {
		over = ended // to come back is part of it
	}
	d.outage, d.back = w.longestGap(began, over), w.longestGap(over, ended)
	d.lost, err = w.missing(ctx)
	return d, err
}

// strike has the fault happen while writes go on, and waits until they are served again.
func (w *writer) strike(ctx context.Context, f fault, victim *procs.Process) (began time.Time, err error) {
	if err := w.served(ctx); err != nil {
		return began, err
	}
	began = time.Now()
	if err := f.hit(ctx, w.store, victim); err != nil {
		return began, err
	}
	return began, w.served(ctx)
}

// A writer writes new keys of one owner at a steady pace.
type writer struct {
	store store
	mu    sync.Mutex
	acks  []ack
	last  error
}

type ack struct {
	key          string
	began, ended time.Time
}

// run begins a write each pace until ctx ends, and returns when all have ended.
func (w *writer) run(ctx context.Context, key func(int) string, owned func(string) bool) {
	tick := time.NewTicker(pace)
	defer tick.Stop()
	var writes sync.WaitGroup
	defer writes.Wait()
	for i := 0; ; i++ {
		for !owned(key(i)) {
			i++
		}
		writes.Go(func() { w.write(ctx, key(i)) })
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (w *writer) write(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	began := time.Now()
	err := w.store.set(ctx, key, key)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.last = err
		return
	}
	w.acks = append(w.acks, ack{key, began, time.Now()})
}

// served waits until a write that begins from now on is acknowledged, and a moment more.
func (w *writer) served(ctx context.Context) error {
	since := time.Now()
	for !w.acknowledged(since) {
		if ctx.Err() != nil {
			return fmt.Errorf("no write is acknowledged for %v: %w", time.Since(since).Round(time.Second), w.last)
		}
		time.Sleep(pace)
	}
	time.Sleep(calm)
	return nil
}

func (w *writer) acknowledged(since time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.acks[max(0, len(w.acks)-10):], func(a ack) bool { return a.began.After(since) })
}

// longestGap returns the longest time between two acknowledged writes in a span.
func (w *writer) longestGap(from, to time.Time) (longest time.Duration) {
	times := []time.Time{to}
	for _, a := range w.acks {
		if a.ended.After(from) && a.ended.Before(to) {
			times = append(times, a.ended)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for _, t := range times {
		longest = max(longest, t.Sub(from))
		from = t
	}
	return longest
}

// missing counts the acknowledged writes that cannot be read.
func (w *writer) missing(ctx context.Context) (n int, err error) {
	var mu sync.Mutex
	err = each(len(w.acks), func(i int) error {
		return until(ctx, func(ctx context.Context) error {
			value, err := w.store.get(ctx, w.acks[i].key)
			if err == nil && value != w.acks[i].key {
				mu.Lock()
				n++
				mu.Unlock()
			}
			return err
		})
	})
	return n, err
}
