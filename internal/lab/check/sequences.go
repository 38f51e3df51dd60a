package check

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const keysPerWriter = 40

// Sequences checks scans and a prefix watch. Each key has one writer, which stores 1, 2, 3 and so on.
// A writer abandons a key after an error, so a delayed write cannot disturb that order.
// Sequences is safe for concurrent use, if each writer makes one call at a time.
type Sequences struct {
	prefix  string
	padding string
	// keys holds the current keys of each writer. Write creates those that are empty.
	keys [][keysPerWriter]string

	mu           sync.Mutex
	created      int
	acknowledged map[string]int
	violations   []error
	// watched holds the last value that the watch has reported since its last resync.
	watched map[string]int
	synced  bool
	resyncs int
}

// NewSequences returns a checker whose keys have the prefix. They must not exist yet.
// Values are padded with the given number of bytes, so that a scan can need several pages.
func NewSequences(prefix string, writers, padding int) *Sequences {
	return &Sequences{
		prefix: prefix, padding: strings.Repeat("x", padding), keys: make([][keysPerWriter]string, writers),
		acknowledged: make(map[string]int), watched: make(map[string]int),
	}
}

// Write stores the next value under a random key of the writer, and returns the error of the write.
func (s *Sequences) Write(ctx context.Context, store cluster.Client, writer int, rng *rand.Rand) error {
	key := &s.keys[writer][rng.IntN(keysPerWriter)]
	s.mu.Lock()
	if *key == "" {
		s.created++
		*key = s.prefix + strconv.Itoa(s.created)
	}
	next := s.acknowledged[*key] + 1
	s.mu.Unlock()
	if err := store.Set(ctx, *key, strconv.Itoa(next)+s.padding); err != nil {
		*key = ""
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acknowledged[*key] = next
	return nil
}

// Scan records a violation unless a scan returns every acknowledged key exactly once, in order, and
// with a value that is not stale. It returns the error of the scan.
func (s *Sequences) Scan(ctx context.Context, store cluster.Scanner) error {
	s.mu.Lock()
	missing := maps.Clone(s.acknowledged)
	s.mu.Unlock()
	var violations []error
	previous := ""
	err := store.Scan(ctx, s.prefix, func(key, value string) {
		if key <= previous || !strings.HasPrefix(key, s.prefix) {
			violations = append(violations, fmt.Errorf("a scan of %q returned %q after %q", s.prefix, key, previous))
		}
		if got := number(value); got < missing[key] {
			violations = append(violations,
				fmt.Errorf("a scan returned %s=%d after a write of %d", key, got, missing[key]))
		}
		previous = key
		delete(missing, key)
	})
	for key := range missing {
		if err == nil || key < previous {
			violations = append(violations, fmt.Errorf("a scan omitted %s", key))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.violations = append(s.violations, violations...)
	return err
}

// HandleEvent receives the events of one watch of the prefix. It records a violation if the watch
// skips, repeats or reorders a write without a resync.
func (s *Sequences) HandleEvent(event cluster.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch event.Kind {
	case cluster.EventSynced:
		s.synced = true
	case cluster.EventResync:
		s.synced = false
		s.resyncs++
		clear(s.watched)
	case cluster.EventPut:
		got := number(event.Value)
		last, seen := s.watched[event.Key]
		if (s.synced || seen) && got != last+1 {
			s.violations = append(s.violations, fmt.Errorf("the watch reported %s=%d after %d", event.Key, got, last))
		}
		s.watched[event.Key] = got
	}
}

// WaitWatched waits until the watch has reported the last acknowledged write of every key.
// It returns the number of resyncs.
func (s *Sequences) WaitWatched(ctx context.Context) (resyncs int, err error) {
	err = cluster.Poll(ctx, "the watch to catch up", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		resyncs = s.resyncs
		for key, want := range s.acknowledged {
			if s.watched[key] < want {
				return fmt.Errorf("it has reported %s=%d, want %d", key, s.watched[key], want)
			}
		}
		return nil
	})
	return resyncs, err
}

// Err returns the first violations that Scan and HandleEvent have found, or nil.
func (s *Sequences) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return firstErrors(s.violations)
}
