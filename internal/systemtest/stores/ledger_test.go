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
	isSeen       bool

	// These fields only explain a failure.
	node string
	at   time.Duration
	err  error
}

// isList reports whether the writes of a key append their values to it. Those of other keys replace the value.
func isList(key string) bool { return strings.HasPrefix(key, "list") }

// ledger records the writes, and judges the reads. It demands less than linearizability, as package store promises:
// a failed write may appear and disappear, but only until a later write of its key is acknowledged.
// It is safe for concurrent use.
type ledger struct {
	mu     sync.Mutex
	clock  tick
	writes map[string][]*write
}

func (l *ledger) now() tick {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock++
	return l.clock
}

// begin records a write, and chooses its value.
func (l *ledger) begin(key string, isDelete bool, node string, at time.Duration) *write {
	w := &write{began: l.now(), ended: never, outcome: unknown, node: node, at: at}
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

// check returns why a read that began at a tick must not have returned a value, or nil.
func (l *ledger) check(key, value string, began tick) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if isList(key) {
		return checkList(l.writes[key], strings.Fields(value), began)
	}
	return checkValue(l.writes[key], value, began)
}

func checkValue(writes []*write, value string, readBegan tick) error {
	var latest tick // The writes that had ended by then have been replaced.
	for _, w := range writes {
		if w.outcome == acknowledged && w.ended < readBegan {
			latest = max(latest, w.began)
		}
	}
	if value == "" && latest == 0 {
		return nil
	}
	for _, w := range writes {
		if w.value == value && w.outcome != refused && w.ended > latest {
			w.isSeen = value != "" // Any of the deletes may be the cause.
			return nil
		}
	}
	return errors.New("that is stale, or its write was refused")
}

func checkList(writes []*write, values []string, readBegan tick) error {
	var latest tick // of the values so far
	for n, value := range values {
		i := slices.IndexFunc(writes, func(w *write) bool { return w.value == value })
		switch {
		case i < 0 || writes[i].outcome == refused:
			return fmt.Errorf("%s was refused, or never appended", value)
		case slices.Contains(values[:n], value):
			return fmt.Errorf("%s was appended twice", value)
		case writes[i].outcome == acknowledged && writes[i].ended < latest:
			return fmt.Errorf("%s follows a later value", value)
		}
		writes[i].isSeen, latest = true, max(latest, writes[i].began)
	}
	for _, w := range writes {
		if w.outcome == acknowledged && w.ended < readBegan && !slices.Contains(values, w.value) {
			return fmt.Errorf("the acknowledged %s is lost", w.value)
		}
	}
	return nil
}

func (l *ledger) keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.writes))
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
