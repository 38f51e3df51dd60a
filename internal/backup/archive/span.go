package archive

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// span is a period that one file of changes covers in one way.
type span struct {
	// Gap has an empty Cause if the period can be restored. Its Scope is not stored, because Faults has that.
	Gap
	// Faults has all reasons for a gap that only affects some tables or partitions. It is empty for any other.
	Faults []fault `json:"faults,omitempty"`
	// IsSkipped means that the archiver's clock has jumped over the period.
	IsSkipped bool `json:"is_skipped,omitempty"`
	// First and Last are the rounds that have completed the start and the end of the period.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Stepped, Origin and Sources are those of the State. A gap that affects everything has only the first.
	Stepped uint64   `json:"stepped,omitempty"`
	Origin  string   `json:"origin,omitempty"`
	Sources []Source `json:"sources,omitempty"`
}

// continuesWith reports whether the next span differs only in its times.
func (s span) continuesWith(next span) bool {
	newestFile := func(s span) string {
		if len(s.Sources) == 0 {
			return ""
		}
		return s.Sources[len(s.Sources)-1].File
	}
	return s.To.Equal(next.From) && s.Cause == next.Cause && s.Stepped == next.Stepped &&
		newestFile(s) == newestFile(next) && reflect.DeepEqual(s.Faults, next.Faults)
}

// concerning returns the span as it is for some tables, with its Scope. No tables stand for the whole cluster.
func (s span) concerning(tables []string) span {
	if len(s.Faults) == 0 {
		return s
	}
	s.Faults = slices.DeleteFunc(slices.Clone(s.Faults), func(f fault) bool { return !f.concerns(tables) })
	s.Cause = ""
	var scopes []Scope
	for _, f := range s.Faults {
		s.Cause, scopes = cmp.Or(s.Cause, f.Cause), append(scopes, f.Scope)
	}
	s.Scope = joinScopes(scopes...)
	return s
}

// isLate reports whether the span is a gap only because the times of some changes are uncertain.
func (s span) isLate() bool {
	return len(s.Faults) > 0 && !slices.ContainsFunc(s.Faults, func(f fault) bool { return !f.IsLate })
}

// lacks reports whether a span with sources may lack changes of a table in a partition.
func (s span) lacks(table string, partition int) bool {
	return slices.ContainsFunc(s.Faults, func(f fault) bool { return !f.IsLate && f.has(table, partition) })
}

// stepClock ends the times of the old clock. Those of the new one begin with the next complete round.
//
// Suppose that the clock is set back by 60 s between the rounds at 100 s and 101 s. The old clock may have shown up to
// 101 s, and the new one may have begun at 40 s. Each gets a gap for that second, so that a reader finds all times from
// 40 s to 101 s twice. A step forward also leaves times that neither clock has shown.
func (s *State) stepClock(round *Round) (decided []span) {
	if from, step := s.Decided, round.ClockStep; !from.IsZero() {
		oldEnd, newStart := round.End.Add(-step), from.Add(step)
		cause := fmt.Sprintf("the archiver's clock was set back by %v", -step.Round(time.Millisecond))
		if step > 0 {
			cause = fmt.Sprintf("the archiver's clock was set forward by %v", step.Round(time.Millisecond))
			oldEnd = earlier(oldEnd, newStart)
			decided = append(decided, s.gap(oldEnd, newStart, cause))
			decided[0].IsSkipped = true
		}
		decided = append(decided, s.gap(from, oldEnd, cause), s.gap(newStart, round.Start, cause))
		decided[len(decided)-1].Stepped = s.Rounds
	}
	s.Stepped, s.Decided = s.Rounds, round.Start
	s.Complete, s.Omitted, s.Changed, s.Uncertain = time.Time{}, time.Time{}, time.Time{}, nil
	return decided
}

// complete decides the period since the last complete round, and then lets later ones start from a new export.
func (s *State) complete(round *Round) (decided []span) {
	from, to := s.Decided, round.Start
	switch {
	case from.IsZero() || !from.Before(to):
	case len(s.Sources) == 0:
		decided = append(decided, s.gap(from, to, s.Cause))
	case s.Complete.IsZero():
		decided = append(decided, s.gap(from, to, "the archiver's clock was set while it was behind"))
	case s.Uncertain != nil && s.Uncertain.From.Before(to):
		uncertain := s.uncertainUntil(earlier(s.Uncertain.To, to))
		if from.Before(uncertain.From) {
			decided = append(decided, s.covered(from, uncertain.From))
		}
		if decided = append(decided, uncertain); uncertain.To.Before(to) {
			decided = append(decided, s.covered(uncertain.To, to))
		}
	default:
		decided = append(decided, s.covered(from, to))
	}
	s.Complete = later(from, to)
	s.Decided = s.Complete
	if s.Uncertain != nil && s.Uncertain.To.After(s.Complete) { // The round itself was slow.
		rest := *s.Uncertain
		rest.From = later(rest.From, s.Complete)
		s.Uncertain = &rest
	} else {
		s.Uncertain = nil
	}
	hasNewSource := round.Exported != nil && round.Exported.After >= s.Interrupted
	if hasNewSource {
		s.addSource(*round.Exported)
	}
	wasInGap := s.Origin == ""
	if s.endFaults(); (hasNewSource || wasInGap) && s.Origin != "" && s.Uncertain == nil {
		decided = append(decided, s.covered(to, to))
	}
	return decided
}

func (s *State) gap(from, to time.Time, cause string) span {
	gap := Gap{Period: Period{From: from, To: to}, Cause: cause}
	return span{Gap: gap, First: s.Rounds, Last: s.Rounds, Stepped: s.Stepped}
}

// covered returns a span that the sources and the rounds restore, except for the State's faults and any others.
func (s *State) covered(from, to time.Time, others ...fault) span {
	result := s.gap(from, to, "")
	result.Origin, result.Sources, result.Faults = s.Origin, s.Sources, append(s.faults(), others...)
	if len(result.Faults) > 0 {
		result.Cause = result.Faults[0].Cause
	} else {
		s.Restorable = to
	}
	return result
}

// uncertainUntil returns the span for the first part of Uncertain.
func (s *State) uncertainUntil(to time.Time) span {
	u := s.Uncertain
	if u.IsEverything() { // The clock was set, or the round has format 1.
		return s.gap(u.From, to, u.Cause)
	}
	return s.covered(u.From, to, fault{Scope: u.Scope, Cause: u.Cause, IsLate: true})
}

// undecided returns the gap from Decided to the last known change. It returns nil if a restore of Decided has every
// write that was acknowledged MaxLoss before that change, which is the promise of "latest".
//
// Suppose that a slow round runs from 10 s to 11.5 s. It brings a write of 9.1 s, which seems to be from 10.5 s because
// its partition then had an outage, and a write of 11.4 s. The moment 10 s may lack the first write, but "latest" may
// not.
func (s *State) undecided() *span {
	if s.Decided.IsZero() || !s.Changed.After(cmp.Or(s.Omitted, s.Decided).Add(MaxLoss)) {
		return nil
	}
	if s.Changed.After(s.Decided.Add(MaxLoss)) {
		return new(s.gap(s.Decided, s.Changed, "the archiver has not read the changes of all partitions"))
	}
	gap := s.gap(s.Decided, s.Changed, "the times of the last changes are uncertain")
	gap.Faults = []fault{{Cause: gap.Cause, IsLate: true}}
	return &gap
}
