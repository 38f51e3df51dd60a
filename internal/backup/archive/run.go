package archive

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// run is a sequence of rounds from which a period's changes are listed. No file is missing in it.
type run struct {
	// Period is the part of the listed period that no earlier run has.
	Period
	// spans is in the order of the rounds. The first one has the sources from which the run starts.
	spans []placedSpan
	// last has the file and the number of the last round to read.
	last placedSpan
	// root is the oldest file that leads to the run. It is the same for two runs if an archiver has continued from an
	// earlier file than the newest.
	root string
	// end is the last time for which the run has a span.
	end time.Time
}

// runsIn returns the runs in a period, in order. There are several if a file is missing, or if the directory has
// several archives.
func (x *Index) runsIn(t *Timeline, period Period) (runs []run) {
	spansOf, isContinued := make(map[string][]placedSpan), make(map[string]bool)
	for _, s := range t.spans {
		spansOf[s.file.Name] = append(spansOf[s.file.Name], s)
	}
	for _, file := range x.files {
		if _, err := previousOf(file, x.summaryOf); err == nil && x.damage[file.Name] == nil {
			isContinued[file.Previous] = true
		}
	}
	var found []run
	for _, name := range slices.Sorted(maps.Keys(x.files)) {
		if isContinued[name] || x.damage[name] != nil {
			continue
		}
		names := x.filesUpTo(name)
		var spans []placedSpan
		for _, name := range names {
			spans = append(spans, spansOf[name]...)
		}
		if r, ok := newRun(spans, new(x.files[name]), period); ok {
			r.root = names[0]
			found = append(found, r)
		}
	}
	slices.SortStableFunc(found, func(a, b run) int { return cmp.Or(a.From.Compare(b.From), b.end.Compare(a.end)) })
	for _, r := range found {
		r.From = period.From
		isRepeated := false
		for _, before := range runs {
			// Only the times show which changes both have. Other runs of one archive share no round.
			if before.last.file.Archive != r.last.file.Archive || before.root == r.root {
				r.From, isRepeated = later(r.From, before.end), isRepeated || !r.end.After(before.end)
			}
		}
		if !isRepeated {
			runs = append(runs, r)
		}
	}
	return runs
}

// filesUpTo returns the names of a file and of those that precede it without a break, oldest first.
func (x *Index) filesUpTo(name string) (names []string) {
	var err error
	// The limit is for malformed files that precede themselves.
	for file := x.files[name]; err == nil && len(names) < len(x.files); file, err = previousOf(file, x.summaryOf) {
		names = append(names, file.Name)
	}
	slices.Reverse(names)
	return names
}

// newRun returns the run for a period, given all spans up to the newest file. It returns false if no source precedes a
// part of the period. The run's From is the first time for which it has a span.
func newRun(spans []placedSpan, newest *summary, period Period) (_ run, ok bool) {
	r := run{Period: period, last: placedSpan{file: newest}}
	first, last, isInPeriod := -1, -1, false
	for i, s := range spans {
		if s.hasSources() && (first < 0 || !isInPeriod) { // A later full backup saves work.
			first = i
		}
		if s.To.Before(period.From) || s.From.After(period.To) {
			continue
		}
		if !isInPeriod {
			r.From = s.From
		}
		last, isInPeriod, r.end = i, true, later(r.end, s.To)
	}
	if first < 0 || last < first {
		return run{}, false
	}
	// The rounds after the last span may have changes too, although they are incomplete.
	r.spans, r.last.Last = spans[first:], newest.Last
	if last+1 < len(spans) {
		r.last.Last = spans[last+1].First
	}
	return r, true
}

// gapsIn returns the parts of a period for which the runs may lack changes, or have uncertain times, in order.
func (t *Timeline) gapsIn(period Period, runs []run) (gaps []Gap) {
	var whole, late []Period
	for _, r := range runs {
		for _, s := range r.spans {
			listed := Period{From: later(s.From, r.From), To: s.To}
			if !s.lacksNoChange() || listed.To.Before(listed.From) {
				continue
			}
			if whole = append(whole, listed); s.Cause != "" {
				late = append(late, s.Period)
			}
		}
	}
	whole = union(whole)
	for _, repeated := range t.repeated {
		whole = without(whole, repeated)
	}
	rest := []Period{period}
	for _, p := range whole {
		rest = without(rest, p)
	}
	for _, p := range rest {
		if !t.isUnreadEnd(p) {
			gap, _ := t.explain(p)
			gaps = append(gaps, gap)
		}
	}
	for _, p := range union(late) {
		if p.overlaps(period) {
			gap, _ := t.explain(Period{From: later(p.From, period.From), To: earlier(p.To, period.To)})
			gap.IsHarmless = period.contains(p.From) && period.contains(p.To)
			gaps = append(gaps, gap)
		}
	}
	slices.SortStableFunc(gaps, func(a, b Gap) int { return a.From.Compare(b.From) })
	return gaps
}

// isUnreadEnd reports whether a period is within MaxLoss after the end of the archive, as the present is while the
// archiver runs. That is not so if changes may be missing at that end.
func (t *Timeline) isUnreadEnd(p Period) bool {
	isUndecided := func(s placedSpan) bool { return s.isLate() && len(s.Sources) == 0 }
	last := latestSpan(slices.DeleteFunc(slices.Clone(t.spans), isUndecided))
	return last != nil && last.lacksNoChange() && p.From.After(last.To) && p.To.Sub(last.To) <= MaxLoss
}
