package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

var errExists = errors.New("the key exists")

// repeat starts a call after each pause, whether or not the earlier ones have ended, as independent clients do.
// The result ends that, and waits for the calls.
func repeat(pause func() time.Duration, call func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	calls.Go(func() {
		for wakeup.Sleep(ctx, pause()) {
			calls.Go(call)
		}
	})
	return func() {
		cancel()
		calls.Wait()
	}
}

// primaryOf returns the process that a random node takes for the primary of a key, or nil if that does not run.
func (w *world) primaryOf(key string) *process {
	running := w.Running()
	if len(running) == 0 {
		return nil
	}
	partition, err := w.Node(running[rand.N(len(running))]).GetPartition(key)
	if err != nil || partition.Primary == "" {
		return nil
	}
	if p := w.App(indexOf(partition.Primary)); !p.isDead.Load() {
		return p
	}
	return nil
}

func (w *world) padded(value string) string { return value + strings.Repeat(".", w.paddingBytes) }
func unpadded(value string) string          { return strings.TrimRight(value, ".") }

// record makes one attempt to write a key, and enters it in the ledger.
func (p *process) record(key string, isDelete bool, attempt func(value string) error) error {
	w := p.world
	write := w.ledger.begin(key, isDelete, p.node.GetMyNodeID(), w.elapsed())
	result := attempt(write.value)
	if p.isDead.Load() {
		result = fmt.Errorf("%w: %w", clusterkit.ErrUnknown, errDead) // No client would have got the result.
	}
	w.topology() // The write may have taken a follower out.
	if err := w.ledger.finish(write, result); err != nil {
		w.failf("in %s, %v%s", key, err, w.ledger.describe(key))
	}
	return result
}

func (p *process) put(ctx context.Context, key string) error {
	return p.record(key, false, func(value string) error {
		return p.store.Write(ctx, key, []byte(p.world.padded(value)))
	})
}

func (p *process) delete(ctx context.Context, key string) error {
	return p.record(key, true, func(string) error { return p.store.Write(ctx, key, nil) })
}

func (p *process) createIfAbsent(ctx context.Context, key string) error {
	return p.update(ctx, key, func(old, value string) (string, error) {
		if old != "" {
			return "", errExists
		}
		return p.world.padded(value), nil
	})
}

func (p *process) append(ctx context.Context, key string) error {
	return p.update(ctx, key, func(old, value string) (string, error) { return old + " " + value, nil })
}

// update does not look at the bookmark, because Update itself must notice an emptied database.
func (p *process) update(ctx context.Context, key string, change func(old, value string) (string, error)) error {
	var old string
	began := p.world.ledger.now()
	err := p.record(key, false, func(value string) error {
		return p.store.Update(ctx, key, func(_ context.Context, partition int) (_ []byte, err error) {
			if old, _, err = p.query(partition, key); err != nil {
				return nil, err
			}
			if rand.N(100) == 0 {
				time.Sleep(rand.N(5 * time.Second)) // a pause of the process
			}
			next, err := change(old, value)
			return []byte(next), err
		})
	})
	if err == nil || (errors.Is(err, errExists) && !p.isDead.Load()) {
		p.world.checkRead("an update on "+p.node.GetMyNodeID(), key, old, began)
	}
	return err
}

// read fails if the database has no bookmark, as the documentation of store.Bookmarker advises.
func (p *process) read(ctx context.Context, key string) error {
	var value string
	began := p.world.ledger.now()
	err := p.store.Read(ctx, key, func(partition int) (err error) {
		var isTrusted bool
		if value, isTrusted, err = p.query(partition, key); err == nil && !isTrusted {
			return errBroken
		}
		return err
	})
	if err == nil && !p.isDead.Load() {
		p.world.checkRead("a read on "+p.node.GetMyNodeID(), key, value, began)
	}
	return err
}
