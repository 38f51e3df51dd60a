package matrix

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/topology"
)

// leaderLock is the lock that all processes wait for, and that one of them holds for as long as it can.
const leaderLock = "leader"

// locksApp is the feature "locks". Each process holds a lock of its own, and competes for leaderLock. A call takes
// another lock briefly.
type locksApp struct {
	t       *testing.T
	node    *clusterkit.ClusterKit
	locks   *lock.Table
	holders *holders
}

func declareLocks(p process) app {
	a := locksApp{t: p.t, node: p.node, locks: lock.New(p.node, "locks"), holders: p.holders}
	if p.release == largerRelease {
		lock.New(p.node, "extra")
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-p.node.Done()
		cancel()
	}()
	go a.keep(ctx, leaderLock)
	go a.keep(ctx, "lock of "+p.node.GetMyNodeID())
	return a
}

// keep holds a lock whenever it can, until ctx is done.
func (a locksApp) keep(ctx context.Context, name string) {
	for wakeup.Sleep(ctx, retryPause) {
		held, t, err := a.take(ctx, name)
		if err != nil {
			continue // The node has not started yet, or is stopping.
		}
		<-held.Context().Done()
		a.holders.interrupt(t)
		_ = checked(a.t, context.Cause(held.Context()))
		_ = checked(a.t, held.Unlock(ctx)) // It reports the loss.
	}
}

func (a locksApp) take(ctx context.Context, name string) (*lock.Held, *tenure, error) {
	held, err := a.locks.Lock(ctx, name)
	if err != nil {
		return nil, nil, checked(a.t, err)
	}
	t := &tenure{name: name, node: a.node, token: held.Token(), losses: losses(a.node, name)}
	a.holders.begin(t, name)
	return held, t, nil
}

// call takes and releases the lock of the key. It then waits until a node with a quorum holds leaderLock.
func (a locksApp) call(ctx context.Context, key string) error {
	held, t, err := a.take(ctx, key)
	if err != nil {
		return err
	}
	a.holders.end(t)
	if err := held.Unlock(ctx); err != nil {
		return err
	}
	for pause := leaseTime; wakeup.Sleep(ctx, pause); pause = retryPause {
		if node := a.holders.holderOf(leaderLock); node != nil && !node.Health().Has(topology.ProblemNoQuorum) {
			return nil
		}
	}
	return errors.New("no node with a quorum holds the lock " + leaderLock)
}
