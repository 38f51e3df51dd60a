package archive

import (
	"slices"
	"time"
)

// Period has the moments from From to To, by the archiver's clock. It includes both.
type Period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Gap has the moments between From and To, which cannot be restored.
type Gap struct {
	Period
	// Cause is for an operator.
	Cause string `json:"cause,omitempty"`
	// Scope is what cannot be restored. Other tables can, unless it has a partition.
	Scope
	// IsHarmless is only set by Index.RowChanges. The list is then exact, except that some changes in the gap may have
	// been made earlier than it says.
	IsHarmless bool `json:"-"`
}

// FormatTime returns a time in UTC, rounded down to a millisecond. The CLI's flags accept that form.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

func (p Period) contains(t time.Time) bool { return !t.Before(p.From) && !t.After(p.To) }

// overlaps reports whether two periods share more than an end.
func (p Period) overlaps(other Period) bool {
	return p.From.Before(other.To) && other.From.Before(p.To)
}

// Rounded returns the whole milliseconds in the period, whose ends survive FormatTime.
func (p Period) Rounded() Period {
	from := p.From.Add(time.Millisecond - 1).Truncate(time.Millisecond)
	return Period{From: from, To: later(from, p.To.Truncate(time.Millisecond))}
}

// including returns the smallest gap that has both. The receiver may be nil.
func (g *Gap) including(other Gap) *Gap {
	if g == nil {
		return &other
	}
	period := Period{From: earlier(g.From, other.From), To: later(g.To, other.To)}
	return &Gap{Period: period, Cause: g.Cause, Scope: joinScopes(g.Scope, other.Scope)}
}

// union returns the moments of the periods in order, as periods that do not touch. It sorts its argument.
func union(periods []Period) (merged []Period) {
	slices.SortFunc(periods, func(a, b Period) int { return a.From.Compare(b.From) })
	for _, p := range periods {
		if last := len(merged) - 1; last >= 0 && !p.From.After(merged[last].To) {
			merged[last].To = later(merged[last].To, p.To)
		} else {
			merged = append(merged, p)
		}
	}
	return merged
}

// without returns the moments of the periods that are not in removed.
func without(periods []Period, removed Period) (rest []Period) {
	for _, p := range periods {
		if p.From.Before(removed.From) {
			rest = append(rest, Period{From: p.From, To: earlier(p.To, removed.From.Add(-1))})
		}
		if p.To.After(removed.To) {
			rest = append(rest, Period{From: later(p.From, removed.To.Add(1)), To: p.To})
		}
	}
	return rest
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
