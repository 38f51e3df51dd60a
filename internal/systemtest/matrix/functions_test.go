package matrix

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload"
)

// stepsPerKey is the number of items that each key has in a batch.
const stepsPerKey = 3

// step is an item of the feature "functions". No two batches share a key.
type step struct {
	Key    string
	Number int
}

// stepLog records the steps that have run, in all processes of a world. It is safe for concurrent use.
type stepLog struct {
	mu sync.Mutex
	// started has the numbers of the steps of each key, in the order in which they began.
	started map[string][]int
	// running has the keys of which a step has not returned.
	running map[string]bool
	// denied has the errors that have promised that their step never runs.
	denied map[step]error
}

func newStepLog() *stepLog {
	return &stepLog{started: make(map[string][]int), running: make(map[string]bool), denied: make(map[step]error)}
}

// begin returns an error if a step runs twice, or out of order.
func (l *stepLog) begin(s step) (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch earlier := l.started[s.Key]; {
	case slices.Contains(earlier, s.Number):
		err = fmt.Errorf("the item %v runs twice", s)
	case l.running[s.Key] || len(earlier) > 0 && slices.Max(earlier) > s.Number:
		err = fmt.Errorf("the item %v is out of order: the items %v have begun", s, earlier)
	}
	l.started[s.Key], l.running[s.Key] = append(l.started[s.Key], s.Number), true
	return err
}

func (l *stepLog) end(s step) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.running, s.Key)
}

func (l *stepLog) deny(s step, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.denied[s] = err
}

// functionsApp is the feature "functions". It has a function that works for a while, and a query. It has no data.
type functionsApp struct {
	t     *testing.T
	node  *clusterkit.ClusterKit
	steps *stepLog
	// work returns its item, and identify its partition.
	work     *workload.Func[step, step]
	identify *workload.Query[struct{}, int]
}

func declareFunctions(p process) app {
	keyOf := func(s step) string { return s.Key }
	work := func(ctx context.Context, _ clusterkit.FencingToken, s step) (step, error) {
		if err := p.steps.begin(s); err != nil {
			p.t.Errorf("on %s, %v", p.node.GetMyNodeID(), err)
		}
		defer p.steps.end(s)
		wakeup.Sleep(ctx, handlerWork)
		return s, ctx.Err()
	}
	identify := func(ctx context.Context, token clusterkit.FencingToken, _ struct{}) (int, error) {
		wakeup.Sleep(ctx, handlerWork)
		return token.Partition, ctx.Err()
	}
	if p.release == largerRelease {
		workload.NewFunc(p.node, "extra", keyOf, work)
	}
	return functionsApp{
		t: p.t, node: p.node, steps: p.steps,
		work: workload.NewFunc(p.node, "work", keyOf, work), identify: workload.NewQuery(p.node, "identify", identify),
	}
}

// call sends a batch and a query at the same time, without a retry.
func (a functionsApp) call(ctx context.Context, key string) error {
	var query sync.WaitGroup
	var queryErr error
	query.Go(func() { queryErr = a.ask(ctx) })
	batchErr := a.send(ctx, key)
	query.Wait()
	return withoutOutcome(errors.Join(batchErr, queryErr))
}

// send sends the steps of the key, in turn with those of a second one that usually has another owner.
func (a functionsApp) send(ctx context.Context, key string) error {
	var batch []step
	for number := range stepsPerKey {
		batch = append(batch, step{key, number}, step{"other-" + key, number})
	}
	var errs []error
	for i, result := range a.work.CallMany(ctx, batch) {
		switch err := checked(a.t, result.Err); {
		case err == nil && result.Value != batch[i]:
			a.t.Errorf("the item %v has the result of %v", batch[i], result.Value)
		case deniesEffect(err):
			a.steps.deny(batch[i], err)
		}
		errs = append(errs, result.Err)
	}
	return errors.Join(errs...)
}

// ask checks that each partition has either answered once, or is reported as missing. A partition that a split adds
// during the query may be part of an older one's answer. The feature "states" checks that with keys.
func (a functionsApp) ask(ctx context.Context) error {
	before := len(a.node.Snapshot().Partitions)
	answers, err := a.identify.AskAll(ctx, struct{}{})
	after := len(a.node.Snapshot().Partitions)
	covered := slices.Clone(answers)
	if partial, ok := errors.AsType[*workload.PartialError](err); ok {
		covered = slices.AppendSeq(covered, maps.Keys(partial.Missing))
	} else if err != nil {
		a.t.Errorf("the error of a query names no partitions: %v", err)
	}
	counts := make(map[int]int)
	for _, partition := range covered {
		counts[partition]++
	}
	isExact := slices.IsSorted(answers) && len(counts) == len(covered) && len(covered) <= max(after, 1)
	for partition := range before {
		isExact = isExact && counts[partition] == 1
	}
	if !isExact {
		a.t.Errorf("a query does not cover each of %d partitions once: the answers are %v (%v)", before, answers, err)
	}
	return err
}

// checkFunctions checks that no item has run whose error has denied that.
func checkFunctions(w *world) {
	expectNoLoss(w)
	w.steps.mu.Lock()
	defer w.steps.mu.Unlock()
	for s, denial := range w.steps.denied {
		if slices.Contains(w.steps.started[s.Key], s.Number) {
			w.fatalf("the item %v has run, although its error denies that: %v", s, denial)
		}
	}
}
