package reconcile

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// newQueuedReconciler returns a reconciler with 100 keys for each reason. Key "2-99" is the last listed one.
func newQueuedReconciler(t *testing.T) (*reconciler, *primaryTerm) {
	r := &reconciler{tasks: make(map[string]*keyTask), ready: make(chan struct{}, 1)}
	term := &primaryTerm{ctx: t.Context(), tasks: make(map[*keyTask]struct{})}
	for reason := range reasonCount {
		for i := range 100 {
			r.enqueue(term, reason, []protocol.Record{{Name: fmt.Sprint(reason, "-", i)}})
		}
	}
	return r, term
}

func TestQueue_PrefersChangesAndStarvesNothing(t *testing.T) {
	r, _ := newQueuedReconciler(t)
	var calls [reasonCount]int
	for range 80 {
		task, _ := r.dequeue()
		calls[task.reason]++
	}
	if want := [reasonCount]int{reasonChanged: 60, reasonDue: 10, reasonListed: 10}; calls != want {
		t.Errorf("the reasons got %v calls, want %v", calls, want)
	}
}

func TestQueue_ChangeMovesAListedKeyAhead(t *testing.T) {
	r, term := newQueuedReconciler(t)
	for r.queue.lenOf(reasonChanged) > 0 {
		r.dequeue()
	}
	queued := r.queue.len()
	r.enqueue(term, reasonChanged, []protocol.Record{{Name: "2-99"}})
	if task, _ := r.dequeue(); task.key != "2-99" || r.queue.len() != queued-1 {
		t.Errorf("the next key is %q before %d others, want 2-99 before %d", task.key, r.queue.len(), queued-1)
	}
}

func TestQueue_DropsTheKeysOfAnEndedTerm(t *testing.T) {
	r, term := newQueuedReconciler(t)
	r.dequeue()
	r.dropTasks(term)
	if got, want := r.backlog(), (Backlog{Keys: 1, Running: 1}); got != want {
		t.Errorf("the backlog is %+v, want %+v", got, want)
	}
}
