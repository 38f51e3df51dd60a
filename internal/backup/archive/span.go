package archive

import (
	"fmt"
	"time"
)

// span is a period that one file of changes covers in one way.
type span struct {
	// Gap has an empty Cause if the period can be restored.
	Gap
	// IsSkipped means that the archiver's clock has jumped over the period.
	IsSkipped bool `json:"is_skipped,omitempty"`
	// First and Last are the rounds that have completed the start and the end of the period.
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Stepped, Origin and Sources are those of the State. A gap has only the first.
	Stepped uint64   `json:"stepped,omitempty"`
	Origin  string   `json:"origin,omitempty"`
	Sources []Source `json:"sources,omitempty"`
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
	s.Complete, s.Changed, s.Uncertain = time.Time{}, time.Time{}, nil
	return decided
}

// complete decides the period since the last complete round, and then lets later ones start from a new export.
func (s *State) complete(round *Round) (decided []span) {
	from, to := s.Decided, round.Start
	switch {
	case from.IsZero() || !from.Before(to):
	case s.Origin == "":
		decided = append(decided, s.gap(from, to, s.Cause))
	case s.Complete.IsZero():
		decided = append(decided, s.gap(from, to, "the archiver's clock was set while it was behind"))
	case s.Uncertain != nil && s.Uncertain.From.Before(to):
		uncertain := s.gap(s.Uncertain.From, earlier(s.Uncertain.To, to), s.Uncertain.Cause)
		if from.Before(uncertain.From) {
			decided = append(decided, s.restorable(from, uncertain.From))
		}
		if decided = append(decided, uncertain); uncertain.To.Before(to) {
			decided = append(decided, s.restorable(uncertain.To, to))
		}
	default:
		decided = append(decided, s.restorable(from, to))
	}
	s.Complete = later(from, to)
	s.Decided = s.Complete
	if s.Uncertain != nil && s.Uncertain.To.After(s.Complete) { // The round itself was slow.
		rest := Period{From: later(s.Uncertain.From, s.Complete), To: s.Uncertain.To}
		s.Uncertain = &Gap{Period: rest, Cause: s.Uncertain.Cause}
	} else {
		s.Uncertain = nil
	}
	if round.Exported != nil && round.Exported.After >= s.Interrupted {
		s.addSource(*round.Exported)
		if s.Origin != "" && s.Uncertain == nil {
			decided = append(decided, s.restorable(to, to))
		}
	}
	return decided
}

func (s *State) gap(from, to time.Time, cause string) span {
	gap := Gap{Period: Period{From: from, To: to}, Cause: cause}
	return span{Gap: gap, First: s.Rounds, Last: s.Rounds, Stepped: s.Stepped}
}

func (s *State) restorable(from, to time.Time) span {
	result := s.gap(from, to, "")
	result.Origin, result.Sources = s.Origin, s.Sources
	s.Restorable = to
	return result
}

// undecided returns the gap from the last decided time to the last known change, or nil if a restore may lose that.
//
// The promise is about the restored moment, which may itself lack MaxLoss of the writes after an outage. If the archive
// then ends with a slow round, "latest" can thus lack up to twice that, counted from the last change.
func (s *State) undecided() *span {
	if s.Decided.IsZero() || !s.Changed.After(s.Decided.Add(MaxLoss)) {
		return nil
	}
	return new(s.gap(s.Decided, s.Changed, "the archiver has not read the changes of all partitions"))
}
