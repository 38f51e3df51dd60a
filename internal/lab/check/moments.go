package check

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// MaxLoss is the promise of "clusterkit restore --at": it keeps every write that was acknowledged this long before.
const MaxLoss = 2 * time.Second

// Moments records when writes began and were acknowledged, and checks the restore of any moment against that.
// The zero value is ready for use. It is safe for concurrent use, if each key has one call of Write at a time.
type Moments struct {
	mu     sync.Mutex
	writes map[string][]timedWrite
}

// timedWrite has no time of acknowledgement if its outcome is unknown.
type timedWrite struct {
	keys                []string
	value               string
	began, acknowledged time.Time
}

// Write calls write, which must atomically store the value under all the keys, and returns its error. The value ""
// stands for a delete. The keys must start absent, and those that are written together must always be.
func (m *Moments) Write(keys []string, value string, write func() error) error {
	w := timedWrite{keys: keys, value: value, began: time.Now()}
	err := write()
	if err == nil {
		w.acknowledged = time.Now()
	}
	if !errors.Is(err, cluster.ErrNotApplied) {
		m.add(w)
	}
	return err
}

func (m *Moments) add(w timedWrite) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.writes == nil {
		m.writes = make(map[string][]timedWrite)
	}
	for _, key := range w.keys {
		m.writes[key] = append(m.writes[key], w)
	}
}

// Check compares all restored keys with the record. It returns an error for each wrong key, and how long before the
// moment the oldest write that the restore lacks was acknowledged.
func (m *Moments) Check(at time.Time, restored map[string]string) (wrong []error, oldestLoss time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, value := range restored {
		if m.writes[key] == nil {
			wrong = append(wrong, fmt.Errorf("%s is %.20q, but was never written", key, value))
		}
	}
	for key, writes := range m.writes {
		value := restored[key]
		loss, wasWritten := lossOf(writes, value, at)
		oldestLoss = max(oldestLoss, loss)
		switch {
		case !wasWritten:
			wrong = append(wrong, fmt.Errorf("%s is %.20q, but no such write had begun", key, value))
		case loss >= MaxLoss:
			wrong = append(wrong, fmt.Errorf("%s is %.20q, and lacks a write from %v before", key, value, loss))
		case slices.ContainsFunc(writes[0].keys, func(other string) bool { return restored[other] != value }):
			wrong = append(wrong, fmt.Errorf("%s has only a part of a transaction on %v", key, writes[0].keys))
		}
	}
	return wrong, oldestLoss
}

// lossOf finds the newest write of a value that had begun at a moment. It returns for how long that value had then been
// replaced by an acknowledged write, or 0. A write whose outcome is unknown may take effect after any later one.
func lossOf(writes []timedWrite, value string, at time.Time) (loss time.Duration, wasWritten bool) {
	for _, w := range slices.Backward(writes) {
		switch {
		case w.began.After(at):
		case w.value == value && w.acknowledged.IsZero():
			return 0, true
		case w.value == value:
			return loss, true
		case !w.acknowledged.IsZero():
			loss = max(at.Sub(w.acknowledged), 0)
		}
	}
	if value != "" {
		return 0, false
	}
	return loss, true
}
