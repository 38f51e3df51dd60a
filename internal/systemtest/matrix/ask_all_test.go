package matrix

import (
	"context"
	"fmt"
	"maps"
	"slices"
)

func (m *tally) keys() []string { return slices.Collect(maps.Keys(m.state.Marks)) }

func listKeys[M anyTally](_ context.Context, m M, _ string, _ struct{}) ([]string, error) {
	return m.keys(), nil
}

// askAll lists the keys of all partitions, if the feature has machines or states. No key may occur twice, and the
// ledger judges each acknowledged key that is missing. An error counts as a failed call.
func (l *load) askAll(e entry) error {
	var ask func(context.Context, struct{}) ([][]string, error)
	switch a := e.app.(type) {
	case *machinesApp:
		ask = func(ctx context.Context, q struct{}) ([][]string, error) { return a.entries.list.AskAll(ctx, q) }
	case *statesApp:
		ask = a.list.AskAll
	default:
		return nil
	}
	ctx, cancel := context.WithTimeout(e.ctx, callLimit)
	defer cancel()
	acknowledged, mayFail := l.world.ledger.keys(), l.mayFail.Load()
	answers, err := ask(ctx, struct{}{})
	call := fmt.Sprintf("at %v, AskAll through %s", l.world.now(), nodeID(e.number))
	if checked(l.world.t, err) != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if e.ctx.Err() == nil && !mayFail && !l.mayFail.Load() {
			l.failures = append(l.failures, fmt.Sprintf("%s failed: %v", call, err))
		}
		return err
	}
	found := make(map[string]bool)
	for _, key := range slices.Concat(answers...) {
		if found[key] {
			l.world.t.Errorf("%s found %s twice", call, key)
		}
		found[key] = true
	}
	for _, key := range acknowledged {
		if !found[key] {
			l.world.ledger.miss(key)
		}
	}
	return nil
}
