package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
)

// errReplaced ends the session of a state that replica.replace has replaced,
// or that applier.exportInPlace has closed.
var errReplaced = errors.New("the state was replaced")

// errand is work that the applier does for another goroutine, between two batches. An error ends its session.
type errand func(*applier) error

// runErrand waits until the applier has run an errand. It fails only if the applier has not taken it in time.
func (r *replica) runErrand(ctx context.Context, work errand) error {
	done := make(chan struct{})
	select {
	case r.errands <- func(a *applier) error { defer close(done); return work(a) }:
		<-done
		return nil
	case <-time.After(r.machine.slowStepTimeout()):
		return fmt.Errorf("the %v is busy", r)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// replace replaces the state by a snapshot of the node source, or of any other replica if that is "". The replica keeps
// serving until the snapshot has arrived and has opened, so a failure changes nothing. Any goroutine but the applier
// may call it. beforeSwap, unless it is nil, runs when the old state has been closed, and may set that aside.
func (r *replica) replace(ctx context.Context, source string, beforeSwap errand) error {
	if !r.isReplacing.CompareAndSwap(false, true) {
		return fmt.Errorf("the %v is already being replaced: wait for that", r)
	}
	defer wakeup.Signal(r.wake)
	defer r.isReplacing.Store(false)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()

	// The fetcher shares only the directory with the running applier, and creates only temporary entries in it.
	fetcher, minIndex := &applier{replica: r}, uint64(0)
	err := r.runErrand(ctx, func(a *applier) error {
		if a.dir != nil && a.dir.Manifest() != nil {
			fetcher.dir, minIndex = a.dir, a.dir.Manifest().Index
		}
		return nil
	})
	if fetcher.dir == nil {
		return cmp.Or(err, fmt.Errorf("the %v has no state yet: wait for its copy", r))
	}
	wakeup.Sleep(ctx, progressInterval) // A follower learns of the last commit a moment later.
	return r.askSources(source, func(node string) error {
		temp, header, err := fetcher.fetch(ctx, node, minIndex)
		defer r.removeTemp(temp)
		if err == nil && r.machine.isDeclared() {
			_, err = fetcher.tryOpen(temp, &header)
			err = cmp.Or(err, statedir.Sync(temp))
		}
		if err != nil {
			return err
		}
		r.update(func() {
			if r.failedSave != nil {
				r.failedSave.succeedsElsewhere = true
			}
		})
		// Close waits for the save functions, and commands would wait for Close.
		for r.runningSaves.Load() > 0 {
			if !wakeup.Sleep(ctx, monitorInterval) {
				return ctx.Err()
			}
		}
		return r.swap(ctx, node, savedSnapshot{path: temp, header: header}, beforeSwap)
	})
}

// swap makes the applier continue from a snapshot of a node, which is known to open.
func (r *replica) swap(ctx context.Context, node string, fetched savedSnapshot, beforeSwap errand) error {
	swapErr := errors.New("the local state has passed the snapshot in the meantime: try again")
	err := r.runErrand(ctx, func(a *applier) error {
		own := a.dir.Manifest()
		if own == nil || own.Index > fetched.header.Index || own.Partitions != fetched.header.Partitions {
			return nil
		}
		a.close()
		a.hasFit = false
		if beforeSwap != nil {
			if swapErr = beforeSwap(a); swapErr != nil {
				return swapErr
			}
		}
		if swapErr = a.commitState(fetched.path, fetched.header); swapErr != nil {
			return swapErr
		}
		a.noteCopy(node, a.manager.host.Topology().Partitions[a.partition].Epoch)
		return errReplaced
	})
	return cmp.Or(err, swapErr)
}
