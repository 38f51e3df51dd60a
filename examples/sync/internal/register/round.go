package register

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
)

// round asks members and returns the answers of a quorum, all under the same
// Config. A read asks just a quorum at first, a write all.
func (c *Coordinator) round(
	ctx context.Context, config *Config, partition int, kind byte, body []byte,
) ([]Answer, error) {
	members := config.Members()
	first := len(members)
	if kind != kindPut {
		begin := int(c.turn.Add(1)) % len(members) // so that the work is spread
		members = slices.Concat(members[begin:], members[:begin])
		for first = 1; !config.Quorum(func(m Member) bool { return slices.Contains(members[:first], m) }); first++ {
		}
	}
	if c.shortcuts.readAny && kind != kindPut {
		first = 1
	}
	answers := make(chan Answer, len(members))
	asked := 0
	ask := func(n int) {
		for ; asked < n; asked++ {
			c.transport.Ask(members[asked], kind, body, answers)
		}
	}
	ask(first)
	patience := time.NewTimer(hedgeAfter)
	defer patience.Stop()
	deadline := time.NewTimer(roundWait)
	defer deadline.Stop()
	var good []Answer
	answered := func(m Member) bool {
		return slices.ContainsFunc(good, func(a Answer) bool { return a.From == m })
	}
	var failure error
	for received := 0; received < len(members); {
		select {
		case a := <-answers:
			received++
			if err := c.judge(a, partition); err != nil {
				if _, long := errors.AsType[kvapi.TooLong](err); long {
					return nil, err
				}
				failure = err
				ask(len(members))
				continue
			}
			good = append(good, a)
			if c.shortcuts.readAny && kind != kindPut || config.Quorum(answered) {
				return good, nil
			}
		case <-patience.C:
			ask(len(members))
		case <-deadline.C:
			return nil, fmt.Errorf("%w: %w", errNoQuorum, context.DeadlineExceeded)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, fmt.Errorf("%w: %w", errNoQuorum, failure)
}

// judge says why an answer does not count, or nil.
func (c *Coordinator) judge(a Answer, partition int) error {
	switch {
	case a.Err != nil:
		return a.Err
	case a.Kind == answerStale:
		config, err := DecodeConfig(a.Body)
		if err == nil {
			c.configs.Learn(partition, config)
		}
		return fmt.Errorf("register: %s has adopted config %d: %w", a.From.Node, config.Number, err)
	case a.Kind == answerLong:
		size, _ := binary.Uvarint(a.Body)
		return kvapi.TooLong(size) //#nosec G115 -- of a value
	case a.Kind != answerOK && a.Kind != answerAbsent:
		return fmt.Errorf("register: %s: answer %d %.100s", a.From.Node, a.Kind, a.Body)
	}
	return nil
}
