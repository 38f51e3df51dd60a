package reconcile

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// testQueue drives the queue of a reconciler that has one term, and no followers or workers.
type testQueue struct {
	*reconciler
	term *primaryTerm
}

func newTestQueue(t testing.TB) testQueue {
	return testQueue{
		reconciler: &reconciler{tasks: make(map[string]*keyTask), ready: make(chan struct{}, 1), createdAt: time.Now()},
		term:       &primaryTerm{ctx: t.Context(), tasks: make(map[*keyTask]struct{})},
	}
}

// add queues n keys. The format has one verb, for their number.
func (q testQueue) add(reason callReason, format string, n int) {
	for i := range n {
		q.enqueue(q.term, fmt.Sprintf(format, i), reason, q.now())
	}
}

// start begins n calls.
func (q testQueue) start(n int) (running []*keyTask) {
	for range n {
		task, _ := q.dequeue()
		running = append(running, task)
	}
	return running
}

// newQueueOfAllReasons returns a queue with 100 keys for each reason. Key "2-99" is the last listed one.
func newQueueOfAllReasons(t *testing.T) testQueue {
	q := newTestQueue(t)
	for reason := range reasonCount {
		q.add(reason, fmt.Sprint(reason, "-%d"), 100)
	}
	return q
}

func TestQueue_PrefersChangesAndStarvesNothing(t *testing.T) {
	var calls [reasonCount]int
	for _, task := range newQueueOfAllReasons(t).start(MaxCalls) {
		calls[task.reason]++
	}
	if want := [reasonCount]int{reasonChanged: 48, reasonDue: 8, reasonListed: 8}; calls != want {
		t.Errorf("the reasons got %v workers, want %v", calls, want)
	}
}

func TestQueue_ChangeMovesAListedKeyAhead(t *testing.T) {
	q := newTestQueue(t)
	q.add(reasonListed, "%d", 100)
	q.enqueue(q.term, "99", reasonChanged, q.now())
	if task, _ := q.dequeue(); task.key != "99" || q.backlog().Queued != 99 {
		t.Errorf("the next key is %q before %d others, want 99 before 99", task.key, q.backlog().Queued)
	}
}

func TestQueue_DropsTheKeysOfAnEndedTerm(t *testing.T) {
	q := newQueueOfAllReasons(t)
	q.dequeue()
	q.dropTasks(q.term)
	if got, want := q.backlog(), (Backlog{Keys: 1, Running: 1}); got != want {
		t.Errorf("the backlog is %+v, want %+v", got, want)
	}
}

func TestQueue_FastTagKeepsItsWorkerDespiteASlowOne(t *testing.T) {
	for slowReason := range reasonCount {
		for fastReason := range reasonCount {
			q := newTestQueue(t)
			q.add(slowReason, "{slow}/%d", 1000)
			slowCalls := q.start(MaxCalls)
			q.add(fastReason, "{fast}/%d", 100)
			free := slowCalls[0]
			for i := range 100 {
				q.finish(free, 0, nil)
				if free, _ = q.dequeue(); free.key != fmt.Sprint("{fast}/", i) {
					t.Fatalf("reasons %d and %d: call %d is for %s", slowReason, fastReason, i, free.key)
				}
			}
		}
	}
}

func TestQueue_SharesTheWorkersBetweenQuickAndSlowTags(t *testing.T) {
	for _, test := range []struct{ slowTags, quickTags, wantQuickCalls int }{
		{slowTags: 1, quickTags: 31, wantQuickCalls: 62},
		{slowTags: 31, quickTags: 1, wantQuickCalls: 2},
		{slowTags: MaxCalls, quickTags: 1, wantQuickCalls: 1},
		{slowTags: MaxCalls, quickTags: MaxCalls, wantQuickCalls: MaxCalls / 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			q := newTestQueue(t)
			for key := range 2 * MaxCalls {
				q.add(reasonChanged, "{slow-%d}/"+fmt.Sprint(key), test.slowTags)
			}
			slowCalls := q.start(MaxCalls)
			time.Sleep(10 * time.Second)
			for _, task := range slowCalls {
				q.finish(task, 0, nil)
			}
			for key := range MaxCalls {
				q.add(reasonChanged, "{quick-%d}/"+fmt.Sprint(key), test.quickTags)
			}
			isSlow := func(task *keyTask) bool { return strings.HasPrefix(task.key, "{slow") }
			if got := len(slices.DeleteFunc(q.start(MaxCalls), isSlow)); got != test.wantQuickCalls {
				t.Errorf("%+v: the quick tags have %d workers", test, got)
			}
		})
	}
}

func TestQueue_ReportsTheOldestKeyOfAnyLane(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := newTestQueue(t)
		q.add(reasonListed, "{old}/%d", 2)
		time.Sleep(time.Minute)
		q.add(reasonListed, "{new}/%d", 2)
		time.Sleep(time.Second)
		for _, want := range []time.Duration{61 * time.Second, 61 * time.Second, 61 * time.Second, time.Second, 0} {
			if got := q.backlog(); got.OldestWait != want {
				t.Errorf("with %d queued keys the oldest has waited %v, want %v", got.Queued, got.OldestWait, want)
			}
			q.dequeue()
		}
	})
}

// The model is a list of the queued tasks in the order of their arrival, and one of the running tasks.
func TestTagQueue_ChoosesTheOldestKeyOfATagWithTheFewestCalls(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q fairQueue
		var queued, running []*keyTask
		ofTag := func(tasks []*keyTask, like *keyTask) []*keyTask {
			hasOtherTag := func(task *keyTask) bool { return tagOf(task.key) != tagOf(like.key) }
			return slices.DeleteFunc(slices.Clone(tasks), hasOtherTag)
		}
		take := func(t *rapid.T, tasks *[]*keyTask) *keyTask {
			if len(*tasks) == 0 {
				t.Skip("this action needs a task, so rapid draws another action")
			}
			task := rapid.SampledFrom(*tasks).Draw(t, "task")
			*tasks = slices.DeleteFunc(*tasks, func(other *keyTask) bool { return other == task })
			return task
		}
		t.Repeat(map[string]func(*rapid.T){
			"push": func(t *rapid.T) {
				key := rapid.SampledFrom([]string{"{a}/1", "1/{a}", "{b}", "{c}", "plain", "{}"}).Draw(t, "key")
				queued = append(queued, &keyTask{key: key})
				q.push(queued[len(queued)-1], reasonDue, 0)
			},
			"remove": func(t *rapid.T) { q.remove(take(t, &queued)) },
			"finish": func(t *rapid.T) { q.endCall(take(t, &running), 0) },
			"start": func(t *rapid.T) {
				if len(queued) == 0 || len(running) == MaxCalls {
					t.Skip("this action needs a task and a free worker, so rapid draws another action")
				}
				task := q.choose()
				if ofTag(queued, task)[0] != task {
					t.Fatalf("%s overtakes a key of its tag", task.key)
				}
				for _, other := range queued {
					if len(ofTag(running, other)) < len(ofTag(running, task)) {
						t.Fatalf("%s overtakes %s, whose tag has fewer calls", task.key, other.key)
					}
				}
				q.beginCall(task, 0)
				q.remove(task)
				queued = slices.DeleteFunc(queued, func(other *keyTask) bool { return other == task })
				running = append(running, task)
			},
			"": func(t *rapid.T) {
				tags := make(map[string]bool)
				for _, task := range slices.Concat(queued, running) {
					tags[tagOf(task.key)] = true
				}
				if got, want := q.byReason[reasonDue].size(), len(queued)+len(tags); got != want {
					t.Fatalf("the queue has %d keys and lanes, want %d", got, want)
				}
			},
		})
	})
}

func TestQueue_ServesMoreTagsThanLanesInTheirOrder(t *testing.T) {
	q := newTestQueue(t)
	q.add(reasonDue, "{%d}", maxLanes+100)
	last := fmt.Sprintf("{%d}", maxLanes+99)
	q.remove(q.tasks[last])
	for i := range maxLanes + 99 {
		task, _ := q.dequeue()
		if want := fmt.Sprintf("{%d}", i); task.key != want {
			t.Fatalf("the next key is %s, want %s", task.key, want)
		}
		q.finish(task, 0, nil)
	}
	if got := q.backlog(); got != (Backlog{}) {
		t.Errorf("the backlog is %+v, want none", got)
	}
}

// Before tags took turns, a million queued keys took 221 bytes each in this test.
func TestQueue_MillionTagsNeedLittleMemory(t *testing.T) {
	const keys, maxBytesPerKey = 1_000_000, 221
	heapBytes := func() uint64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return stats.HeapAlloc
	}
	before := heapBytes()
	q := newTestQueue(t)
	q.add(reasonDue, "{%07d}/1", keys)
	perKey := (heapBytes() - before) / keys
	t.Logf("%d tags take %d bytes each", q.backlog().Queued, perKey)
	if perKey > maxBytesPerKey {
		t.Errorf("want at most %d bytes", maxBytesPerKey)
	}
}
