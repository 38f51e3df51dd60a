package register

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
)

// round sends a request to the members of one Config and returns the results of a quorum.
// A put goes to all members. A get goes to a quorum first, and to the other members only after
// a failure or hedgeDelay (a hedged request).
func (c *Coordinator) round(ctx context.Context, config *Config, q *Request) ([]Result, error) {
	isQuorum := config.Quorum
	if c.disabled.readAny && q.Op == OpGet {
		isQuorum = func(in func(Member) bool) bool { return slices.ContainsFunc(config.Members(), in) }
	}
	members := config.Members()
	initial := len(members)
	if q.Op == OpGet {
		start := int(c.rotation.Add(1) % uint32(len(members))) //#nosec G115 -- a Config has few members
		members = slices.Concat(members[start:], members[:start])
		initial = shortestQuorum(members, isQuorum)
	}

	results := make(chan Result, len(members))
	sent := 0
	sendUpTo := func(n int) {
		for ; sent < n; sent++ {
			c.transport.Send(members[sent], q, results)
		}
	}
	sendUpTo(initial)
	hedge := time.NewTimer(hedgeDelay)
	defer hedge.Stop()
	timeout := time.NewTimer(roundTimeout)
	defer timeout.Stop()

	var accepted []Result
	responded := func(m Member) bool {
		return slices.ContainsFunc(accepted, func(r Result) bool { return r.From == m })
	}
	var lastErr error
	for received := 0; received < len(members); {
		select {
		case result := <-results:
			received++
			err := c.accept(&result, q.Partition)
			if isTooLong(err) {
				return nil, err
			}
			if err != nil {
				lastErr = err
				sendUpTo(len(members))
				continue
			}
			accepted = append(accepted, result)
			if isQuorum(responded) {
				return accepted, nil
			}
		case <-hedge.C:
			sendUpTo(len(members))
		case <-timeout.C:
			return nil, fmt.Errorf("%w: %w", errNoQuorum, context.DeadlineExceeded)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, fmt.Errorf("%w: %w", errNoQuorum, lastErr)
}

// shortestQuorum returns the length of the shortest prefix of members that is a quorum.
func shortestQuorum(members []Member, isQuorum func(in func(Member) bool) bool) int {
	for n := 1; n < len(members); n++ {
		if isQuorum(func(m Member) bool { return slices.Contains(members[:n], m) }) {
			return n
		}
	}
	return len(members)
}

// accept returns nil if a result counts toward the quorum. If the result carries a newer Config,
// accept records it for the next round.
func (c *Coordinator) accept(result *Result, partition int) error {
	switch result.Status {
	case StatusNotFound:
		return nil
	case StatusTooLong:
		return kvapi.TooLong(result.ValueSize)
	case StatusStaleConfig:
		if result.Config.validate() == nil {
			c.configs.Learn(partition, result.Config)
		}
	}
	return result.check()
}

// isTooLong reports whether a size-limited read found a large value. A retry would find it again.
func isTooLong(err error) bool {
	_, ok := errors.AsType[kvapi.TooLong](err)
	return ok
}
