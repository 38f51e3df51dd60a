// Package failures decides when the failures of a job or of forwarded requests are a problem, and when it has ended.
// The package is not public API.
//
// One failure is no problem: a job restarts, and a client retries. Suppose that a job fails five times in the half
// second of a failover, and then works again. No operator needs to know. But if its database is down and it still fails
// 2 s after the first time, the node commits a [topology.ServiceProblem], so that every node shows it.
//
// A streak is a problem once it has three failures and has lasted two seconds. What ends one is up to its user, such as
// [Run]. Callers pass the time, so the rules are deterministic.
package failures

import (
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

const (
	minFailures = 3
	// minSpan outlasts a failover, during which forwards and the calls of jobs fail briefly.
	minSpan = 2 * time.Second
	// refreshInterval limits how often a node commits only newer counts and errors.
	refreshInterval = time.Minute
)

// Streak is a series of failures without a recovery in between. The zero value has none.
type Streak struct {
	// Count is the number of failures, and Last the time of the latest.
	Count       uint64
	first, Last time.Time
	// lastError is text, because the Error method of an application's error may block or panic.
	lastError string
}

// Add records a failure.
func (s *Streak) Add(now time.Time, errorText string) {
	if s.Count == 0 {
		s.first = now
	}
	s.Count++
	s.Last, s.lastError = now, errorText
}

// IsProblem reports whether the streak has enough failures, and has lasted long enough.
func (s *Streak) IsProblem() bool { return s.Count >= minFailures && s.Last.Sub(s.first) >= minSpan }

// LastError returns the last error in the form of ServiceProblem.Error.
func (s *Streak) LastError() string { return PrintableError(s.lastError) }

// PrintableError returns the beginning of an error's text in the form of ServiceProblem.Error.
func PrintableError(errorText string) string {
	shorten := func(text string) string { return text[:min(len(text), topology.MaxProblemErrorBytes)] }
	return strings.ToValidUTF8(shorten(textcheck.Escape(shorten(errorText))), "")
}

// NeedsReport reports whether a node should commit its current problems, given those that it committed age ago.
// Each commit wakes every watcher of the topology, so a change of only Failures and Error waits for refreshInterval.
func NeedsReport(committed, current []topology.ServiceProblem, age time.Duration) bool {
	return !slices.EqualFunc(committed, current, func(a, b topology.ServiceProblem) bool {
		if age < refreshInterval {
			a.Failures, a.Error = b.Failures, b.Error
		}
		return a == b
	})
}
