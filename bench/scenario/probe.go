package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// probe is a light load of writes that shows when a system serves.
type probe struct {
	client       cluster.Client
	load         *workload.Load
	cancel       context.CancelFunc
	acknowledged check.Acknowledged
	// newWrite ends waitForWrites. A write loads it when it starts, and calls it when it is acknowledged.
	newWrite atomic.Pointer[context.CancelFunc]
}

// startProbe writes new keys that have the prefix and satisfy the condition. The rate is in writes per second.
// The caller must stop the probe.
func startProbe(
	ctx context.Context, client cluster.Client, prefix string, rate float64, condition func(key string) bool,
) *probe {
	const timeout = 5 * time.Second
	// There is a worker for every write that can be in flight, so a blocked write delays no other.
	config := workload.Config{Rate: rate, Timeout: timeout, Workers: int(rate * timeout.Seconds())}
	config.Keys = func(op *workload.Op) string {
		for attempt := 0; ; attempt++ {
			if key := fmt.Sprintf("%s-%d-%d", prefix, op.Sequence, attempt); condition(key) {
				return key
			}
		}
	}
	p := &probe{client: client}
	ctx, p.cancel = context.WithCancel(ctx)
	p.load = workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		notify := p.newWrite.Load()
		if err := client.Set(ctx, op.Key, op.Key); err != nil {
			return err
		}
		p.acknowledged.Add(op.Key, op.Key)
		if notify != nil {
			(*notify)()
		}
		return nil
	})
	return p
}

// stop cancels the writes in flight and returns all writes. It may be called more than once.
func (p *probe) stop() workload.Result {
	p.cancel()
	return p.load.Stop()
}

// waitForWrites waits until a write that starts from now on is acknowledged, and then for the margin.
func (p *probe) waitForWrites(ctx context.Context, margin time.Duration) error {
	waiting, notify := context.WithCancel(ctx)
	defer notify()
	p.newWrite.Store(&notify)
	<-waiting.Done()
	if ctx.Err() != nil {
		return errors.Join(errors.New("no write was acknowledged"), p.load.Result().Err())
	}
	return cluster.Sleep(ctx, margin)
}

// reportLosses reads all acknowledged writes of a stopped probe, and reports those that the fault has lost.
func (p *probe) reportLosses(ctx context.Context, t *command.Trial, faultName string) error {
	lost, err := p.acknowledged.Missing(ctx, p.client)
	if err != nil {
		return err
	}
	t.AddCost("lost, "+faultName, "writes", float64(len(lost)))
	if len(lost) > 0 && t.System.Linearizable {
		t.Check("no lost writes", fmt.Errorf("%s: %d writes were lost, such as %s", faultName, len(lost), lost[0]))
	}
	return nil
}

// longestOutage returns the longest part of a period without an acknowledgement, in milliseconds.
// An acknowledgement counts even if its write has started before the period.
func longestOutage(result workload.Result, from, to time.Time) float64 {
	return milliseconds(result.CompletedBetween(from, to).LongestGap())
}
