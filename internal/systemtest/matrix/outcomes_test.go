package matrix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// denials are the errors whose documentation promises that a call had no effect. The list does not come from the
// library, so that the library cannot agree with itself by mistake.
var denials = []error{
	clusterkit.ErrUnavailable, clusterkit.ErrNotReady, clusterkit.ErrStopped, clusterkit.ErrNotPrimary,
	clusterkit.ErrConflict, clusterkit.ErrInvalid, clusterkit.ErrNotFound,
	replica.ErrType, replica.ErrTypeMismatch, replica.ErrNotFound, replica.ErrConditionFailed, replica.ErrTooLarge,
	replica.ErrUnknownTable, replica.ErrTableDropped, replica.ErrUnknownMethod, replica.ErrKeyReused,
	replica.ErrFenced, replica.ErrPanicked, statemachine.ErrDiscarded,
}

func deniesEffect(err error) bool {
	return slices.ContainsFunc(denials, func(denial error) bool { return errors.Is(err, denial) })
}

// checked returns err, and fails the test if it matches several outcomes. An app passes it each error of the library,
// before it retries or combines them.
func checked(t *testing.T, err error) error {
	var outcomes []string
	if deniesEffect(err) {
		outcomes = append(outcomes, "no effect")
	}
	if errors.Is(err, clusterkit.ErrUnknown) {
		outcomes = append(outcomes, "unknown")
	}
	if errors.Is(err, replica.ErrAlreadyApplied) {
		outcomes = append(outcomes, "applied")
	}
	if len(outcomes) > 1 {
		t.Errorf("an error matches the outcomes %q: %v", outcomes, err)
	}
	return err
}

// withoutOutcome keeps only the text of an error that says nothing about the effect of a whole call.
func withoutOutcome(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(err.Error())
}

// auditDenials checks that no write is stored whose error has promised that it had no effect.
func (w *world) auditDenials(e entry) {
	w.t.Helper()
	for key, denial := range w.ledger.takeDenied() {
		found, err := e.app.(store).has(w.within(callLimit), key)
		w.must("read "+key, err)
		if found {
			w.fatalf("%s is stored, although its error denies an effect: %v", key, denial)
		}
	}
}

// overdueShutdown gives Shutdown too little time, while goroutines of the program wait for their calls. Unlike those of
// world.stop, their contexts do not end. The node hears nothing, so the calls take effect without its knowledge.
func overdueShutdown(w *world) {
	const deadline = 100 * time.Millisecond
	victim := aFollower(w)[0]
	e := w.load.entryOf(victim)
	w.must("connect", w.inEachPartition(e, func(key string) error { return w.load.call(e, key) }))
	w.begin("%s hears nothing, and has %v to stop", nodeID(victim), deadline)
	w.states.cutOff(e.node)
	for _, other := range except(w.cluster.Running(), victim) {
		w.cluster.Cut(other, victim)
	}
	callers := callersOf(e)
	errs := make([]error, len(callers))
	var calls sync.WaitGroup
	for i, caller := range callers {
		calls.Go(func() {
			errs[i] = w.inEachPartition(caller, func(key string) error { return w.load.call(caller, key) })
		})
	}
	time.Sleep(burstLead)
	ctx := w.within(deadline)
	w.logf("Shutdown returns %v", e.node.Shutdown(ctx))
	<-e.node.Done()
	synctest.Wait() // The library has ended the calls. The next line ends the program's own retries.
	w.load.withdraw(victim)
	calls.Wait()
	w.expect(ctx.Err() != nil, "the shutdown has reached its deadline")
	if (w.feature.hasTables || w.feature.hasMachines) && !w.feature.isRemote {
		w.expect(strings.Contains(fmt.Sprint(errs[0]), clusterkit.ErrStopped.Error()),
			"the shutdown has interrupted a write: %v", errs[0])
	}
	if w.feature.isVolatile() {
		w.giveUp(victim)
	}
	w.resume()
	w.start(victim)
}

// callersOf returns an entry for each way in which the feature writes, beginning with e.
func callersOf(e entry) []entry {
	a, hasTables := e.app.(*tablesApp)
	if !hasTables || a.rooms != nil {
		return []entry{e}
	}
	batches, updates := e, e
	batches.app, updates.app = batchingApp{a}, updatingApp{a}
	return []entry{e, batches, updates}
}

// batchingApp writes its key in a batch with another one, which the table refuses.
type batchingApp struct{ *tablesApp }

func (a batchingApp) call(ctx context.Context, key string) error {
	tooLong := strings.Repeat("x", replica.MaxKeyBytes+1)
	return checked(a.t, a.entries.SetMany(ctx, map[string]string{key: key, tooLong: ""}))
}

// updatingApp writes its key with Update.
type updatingApp struct{ *tablesApp }

func (a updatingApp) call(ctx context.Context, key string) error {
	_, err := a.entries.Update(ctx, key, func(value *string, _ *replica.KeyState) error {
		*value = key
		return nil
	})
	return checked(a.t, err)
}
