package stores

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// tick orders the beginnings and ends of all calls, which virtual time cannot do.
type tick int

const never tick = math.MaxInt

// outcome is what a client knows about its write.
type outcome string

const (
	unknown      outcome = "unknown" // It is in flight, or has failed and may still have taken effect.
	acknowledged outcome = "acknowledged"
	refused      outcome = "refused"
)

// write is one call of Write or Update.
type write struct {
	value        string // unique, or "" for a delete
	began, ended tick
	outcome      outcome
	isSeen       bool // A client or an audit has found it.
	firstRead    tick // when the first read that has returned it ended, or never

	// These fields only explain a failure.
	node string
	at   time.Duration
	err  error
}

// settled returns since when a client knows that the write has taken effect, or never.
func (w *write) settled() tick {
	if w.outcome == acknowledged {
		return min(w.ended, w.firstRead)
	}
	return w.firstRead
}

// read is a result that a client has got for a key that is no list.
type read struct {
	value        string
	began, ended tick
}

// isList reports whether the writes of a key append their values to it. Those of other keys replace the value.
func isList(key string) bool { return strings.HasPrefix(key, "list") }

// ledger records the writes, and judges the reads. A write that has failed may take effect until a later write of its
// key is acknowledged or read. Once a read has returned it, it must last like one that was acknowledged.
// It is safe for concurrent use.
type ledger struct {
	mu     sync.Mutex
	clock  tick
	writes map[string][]*write
	reads  map[string][]read
}

func (l *ledger) now() tick {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock++
	return l.clock
}

// begin records a write, and chooses its value.
func (l *ledger) begin(key string, isDelete bool, node string, at time.Duration) *write {
	w := &write{began: l.now(), ended: never, firstRead: never, outcome: unknown, node: node, at: at}
	if !isDelete {
		w.value = strconv.Itoa(int(w.began))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writes == nil {
		l.writes = make(map[string][]*write)
	}
	l.writes[key] = append(l.writes[key], w)
	return w
}

// finish records the result of a write. It returns an error if a read has already contradicted that.
func (l *ledger) finish(w *write, result error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock++
	w.ended, w.err = l.clock, result
	switch {
	case result == nil:
		w.outcome = acknowledged
	case !errors.Is(result, clusterkit.ErrUnknown):
		if w.outcome = refused; w.isSeen {
			return fmt.Errorf("the write %s was refused, but a read has seen it", w.value)
		}
	}
	return nil
}

// check returns why a replica must not have a value for a key, if the query began at a tick, or nil.
func (l *ledger) check(key, value string, began tick) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, err := l.explain(key, value, began)
	return err
}

// checkRead is like check for a value that a client has got, so that no later read may return an older one.
func (l *ledger) checkRead(key, value string, began tick) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	sources, err := l.explain(key, value, began)
	if err != nil {
		return err
	}
	l.clock++
	for _, w := range sources {
		w.firstRead = min(w.firstRead, l.clock)
	}
	if l.reads == nil {
		l.reads = make(map[string][]read)
	}
	if !isList(key) {
		l.reads[key] = append(l.reads[key], read{value: value, began: began, ended: l.clock})
	}
	return nil
}

// explain returns the writes that a value proves to have taken effect, or why the value is wrong.
func (l *ledger) explain(key, value string, began tick) (sources []*write, err error) {
	if isList(key) {
		sources, err = explainList(l.writes[key], strings.Fields(value), began)
	} else {
		sources, err = explainValue(l.writes[key], l.reads[key], value, began)
	}
	for _, w := range sources {
		w.isSeen = true
	}
	return sources, err
}

func explainValue(writes []*write, reads []read, value string, readBegan tick) ([]*write, error) {
	var lastAcknowledged, lastSettled tick // The writes that had ended by then have been replaced.
	for _, w := range writes {
		if w.outcome == acknowledged && w.ended < readBegan {
			lastAcknowledged = max(lastAcknowledged, w.began)
		}
		if w.settled() < readBegan {
			lastSettled = max(lastSettled, w.began)
		}
	}
	var lastOtherRead tick // The writes that had settled by then have been replaced too.
	for _, r := range reads {
		if r.value != value && r.ended < readBegan {
			lastOtherRead = max(lastOtherRead, r.began)
		}
	}

	absence := &write{outcome: acknowledged, ended: 1, firstRead: never} // Each key begins as if it had been deleted.
	candidates := slices.DeleteFunc(append([]*write{absence}, writes...), func(w *write) bool {
		return w.value != value || w.outcome == refused || w.ended <= lastAcknowledged
	})
	if len(candidates) == 0 {
		return nil, errors.New("that is stale, or its write was refused")
	}
	candidates = slices.DeleteFunc(candidates, func(w *write) bool {
		return min(w.ended, w.settled()) <= lastSettled || w.settled() < lastOtherRead
	})
	switch len(candidates) {
	case 0:
		return nil, errors.New("a newer value that was read has vanished")
	case 1:
		return candidates, nil
	default: // Any of the deletes may be the cause.
		return nil, nil
	}
}

func explainList(writes []*write, values []string, readBegan tick) (sources []*write, err error) {
	var latest tick // of the values so far
	for n, value := range values {
		i := slices.IndexFunc(writes, func(w *write) bool { return w.value == value })
		switch {
		case i < 0 || writes[i].outcome == refused:
			return nil, fmt.Errorf("%s was refused, or never appended", value)
		case slices.Contains(values[:n], value):
			return nil, fmt.Errorf("%s was appended twice", value)
		case writes[i].settled() < latest:
			return nil, fmt.Errorf("%s follows a later value", value)
		}
		sources, latest = append(sources, writes[i]), max(latest, writes[i].began)
	}
	for _, w := range writes {
		switch {
		case slices.Contains(values, w.value):
		case w.outcome == acknowledged && w.ended < readBegan:
			return nil, fmt.Errorf("the acknowledged %s is lost", w.value)
		case w.firstRead < readBegan:
			return nil, fmt.Errorf("%s was read, and has vanished", w.value)
		}
	}
	return sources, nil
}

func (l *ledger) keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.writes))
}

// hasUnknown reports whether a write of a key has an unknown outcome.
func (l *ledger) hasUnknown(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.writes[key], func(w *write) bool { return w.outcome == unknown })
}

func (l *ledger) count(o outcome) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, writes := range l.writes {
		for _, w := range writes {
			if w.outcome == o {
				count++
			}
		}
	}
	return count
}

// describe returns a line for each write of a key.
func (l *ledger) describe(key string) (text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.writes[key] {
		text += fmt.Sprintf("\n%8.3f write %q on %s: %s", w.at.Seconds(), w.value, w.node, w.outcome)
		if w.outcome == unknown && w.firstRead != never {
			text += ", but was read"
		}
		if w.err != nil {
			text += fmt.Sprintf(" (%.150v)", w.err)
		}
	}
	return text
}

// The histories can find only what the ledger rejects.
func TestLedger_RejectsEachKindOfWrongRead(t *testing.T) {
	t.Parallel()
	var l ledger
	results := []error{nil, clusterkit.ErrUnknown, nil, clusterkit.ErrUnavailable, clusterkit.ErrUnknown}
	for _, key := range []string{"key", "list"} {
		// The values of "key" are 1, 3, 5, 7 and 9, and those of "list" 11, 13, 15, 17 and 19.
		for _, result := range results {
			if err := l.finish(l.begin(key, false, "node-0", 0), result); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, test := range []struct {
		name, key, value string
		isRight          bool
	}{
		{"the last acknowledged write", "key", "5", true},
		{"a later write that has failed", "key", "9", true},
		{"an absent key", "other", "", true},
		{"a replaced write", "key", "1", false},
		{"a replaced write that had failed", "key", "3", false},
		{"a refused write", "key", "7", false},
		{"a lost key", "key", "", false},
		{"the value of another key", "other", "5", false},

		{"the acknowledged appends", "list", "11 15", true},
		{"also those that have failed", "list", "11 13 15 19", true},
		{"a lost append", "list", "15", false},
		{"a repeated append", "list", "11 15 19 19", false},
		{"a refused append", "list", "11 15 17", false},
		{"a wrong order", "list", "15 11", false},
	} {
		if err := l.check(test.key, test.value, l.now()); (err == nil) != test.isRight {
			t.Errorf("%s: got the error %v", test.name, err)
		}
	}
}

func TestLedger_RejectsAValueThatIsOlderThanOneThatWasRead(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, key string
		reads     []string // Only the last may be wrong.
		isRight   bool
	}{
		{"failed writes appear late", "key", []string{"1", "1", "3", "5", "5", ""}, true},
		{"a failed write vanishes", "key", []string{"3", "1"}, false},
		{"a failed write gives way to an earlier one", "key", []string{"5", "3"}, false},
		{"a failed delete vanishes", "key", []string{"", "1"}, false},
		{"one of two concurrent writes wins", "key", []string{"10", "9"}, true},
		{"two concurrent writes alternate", "key", []string{"10", "9", "10"}, false},
		{"a failed delete undoes a later write", "key", []string{"9", ""}, false},

		{"failed appends appear late", "list", []string{"1", "1 5", "1 5 9"}, true},
		{"a failed append vanishes", "list", []string{"1 3", "1 5"}, false},
	} {
		// The write 1 is acknowledged, 3, 5 and a delete fail, and 9 and 10 are in flight.
		var l ledger
		for n, result := range []error{nil, clusterkit.ErrUnknown, clusterkit.ErrUnknown, clusterkit.ErrUnknown} {
			if err := l.finish(l.begin(test.key, n == 3, "node-0", 0), result); err != nil {
				t.Fatal(err)
			}
		}
		l.begin(test.key, false, "node-0", 0)
		l.begin(test.key, false, "node-0", 0)
		for n, value := range test.reads {
			isRight := test.isRight || n < len(test.reads)-1
			if err := l.checkRead(test.key, value, l.now()); (err == nil) != isRight {
				t.Errorf("%s: got the error %v for read %d", test.name, err, n)
			}
		}
	}
}
