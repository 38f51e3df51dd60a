package archive

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Timeline says which moments an archive can restore.
type Timeline struct {
	// ClusterIDs is sorted. It has several elements only if the directory has the files of several archives.
	ClusterIDs []string `json:"cluster_ids"`
	// Periods can be restored. They are in order, and Gaps has the times between and after them.
	Periods []Period `json:"periods"`
	Gaps    []Gap    `json:"gaps"`
	// Incomplete has the periods in which a state machine cannot be restored, in order.
	Incomplete []Period `json:"incomplete"`
	// LacksFile means that a missing or damaged file causes one of the gaps. Old files may be missing before the first
	// period, since that is how an archive is pruned.
	LacksFile bool `json:"lacks_file"`

	spans []placedSpan
	// latest ends with the newest moment that can be restored. It is nil if there is none.
	latest *placedSpan
	// repeated has the times that the archive has twice.
	repeated []Period
	// end is the last time of any span.
	end time.Time
}

// Timeline returns the periods and the gaps of some tables, or else of the whole cluster. It does not notice damage
// within a file before Verify.
func (x *Index) Timeline(tables ...string) *Timeline {
	t := &Timeline{spans: x.spans(tables), Periods: []Period{}, Gaps: []Gap{}}
	var restorable []Period
	for _, s := range t.spans {
		t.ClusterIDs, t.end = append(t.ClusterIDs, s.file.ClusterID), later(t.end, s.To)
		if s.Cause == "" {
			restorable = append(restorable, s.Period)
		}
		if s.Cause == "" && isIncomplete(s.Sources) {
			t.Incomplete = append(t.Incomplete, s.Period)
		}
	}
	t.latest = latestSpan(slices.DeleteFunc(slices.Clone(t.spans), func(s placedSpan) bool { return s.Cause != "" }))
	t.Incomplete = union(t.Incomplete)
	slices.Sort(t.ClusterIDs)
	t.ClusterIDs, t.repeated, restorable = slices.Compact(t.ClusterIDs), repeatedTimes(t.spans), union(restorable)
	if last := latestSpan(t.spans); last != nil && t.end.After(last.To) { // The clock has yet to show these again.
		t.repeated = append(t.repeated, Period{From: last.To, To: t.end})
	}
	for _, repeated := range t.repeated {
		restorable = without(restorable, repeated)
	}
	t.Periods = append(t.Periods, restorable...)
	for i, p := range t.Periods {
		between := Period{From: p.To, To: t.end}
		if i+1 < len(t.Periods) {
			between.To = t.Periods[i+1].From
		}
		if between.From.Before(between.To) {
			gap, lacksFile := t.explain(between)
			t.Gaps, t.LacksFile = append(t.Gaps, gap), t.LacksFile || lacksFile
		}
	}
	return t
}

// latestSpan returns the span that ends last, or nil. Within an archive, the last setting of the clock
// counts before the time, which may have been far ahead.
func latestSpan(spans []placedSpan) (latest *placedSpan) {
	byArchive := make(map[string]*placedSpan)
	for i := range spans {
		s := &spans[i]
		known := byArchive[s.file.Archive]
		if known == nil || cmp.Or(cmp.Compare(s.Stepped, known.Stepped), s.To.Compare(known.To)) > 0 {
			byArchive[s.file.Archive] = s
		}
	}
	for _, archive := range slices.Sorted(maps.Keys(byArchive)) {
		if s := byArchive[archive]; latest == nil || s.To.After(latest.To) {
			latest = s
		}
	}
	return latest
}

// repeatedTimes returns the times that two clusters share, or two settings of the archiver's clock.
func repeatedTimes(spans []placedSpan) (repeated []Period) {
	type history struct {
		clusterID string
		stepped   uint64
	}
	histories := make(map[history][]Period)
	for _, s := range spans {
		if key := (history{s.file.ClusterID, s.Stepped}); !s.IsSkipped {
			histories[key] = append(histories[key], s.Period)
		}
	}
	var all []Period
	for _, periods := range histories {
		all = append(all, union(periods)...)
	}
	for i, a := range all {
		for _, b := range all[:i] {
			if a.overlaps(b) {
				repeated = append(repeated, Period{From: later(a.From, b.From), To: earlier(a.To, b.To)})
			}
		}
	}
	return union(repeated)
}

// explain returns why some moments of a period cannot be restored, and what that affects.
func (t *Timeline) explain(p Period) (gap Gap, lacksFile bool) {
	gap.Period = p
	if slices.ContainsFunc(t.repeated, p.overlaps) {
		gap.Cause = "the archive has these times twice, because the archiver's clock was set back, " +
			"or the directory has two clusters; only the newest moment works, so start a new directory"
		return gap, false
	}
	var scopes []Scope
	var explained []Period
	for _, s := range t.spans {
		if s.Cause == "" || !s.overlaps(p) {
			continue
		}
		if gap.Cause == "" || (s.lacksFile && !lacksFile) {
			gap.Cause, lacksFile = s.Cause, s.lacksFile
		}
		scopes, explained = append(scopes, s.Scope), append(explained, s.Period)
	}
	// A time without a span affects everything, except for the last MaxLoss, which the archiver has yet to read.
	if all := union(explained); len(all) == 1 && !all[0].From.After(p.From) {
		if !all[0].To.Before(earlier(p.To, t.end)) && p.To.Sub(t.end) <= MaxLoss {
			gap.Scope = joinScopes(scopes...)
		}
	}
	gap.Cause = cmp.Or(gap.Cause, "the archive has no changes from that time")
	return gap, lacksFile
}

// Latest returns the newest moment that can be restored, or an error if there is none. It is the end of the last
// period, unless the archiver's clock was set back. Index.Moment accepts exactly this time even if it is in no period.
func (t *Timeline) Latest() (time.Time, error) {
	if t.latest != nil {
		return t.latest.To, nil
	}
	if i := slices.IndexFunc(t.spans, func(s placedSpan) bool { return s.lacksFile }); i >= 0 {
		return time.Time{}, fmt.Errorf("no moment can be restored, because %s", t.spans[len(t.spans)-1].Cause)
	}
	return time.Time{}, errors.New("no moment can be restored yet: wait until the archiver has ended its full backup")
}

// End returns the last time of which the directory knows, which is what an operator means by "latest". If that is in a
// gap, a restore thus refuses it instead of quietly choosing an older time. The error names the times to use instead if
// the directory has no clear end.
func (x *Index) End() (time.Time, error) {
	t := x.Timeline()
	if _, err := t.Latest(); err != nil {
		return time.Time{}, err
	}
	if len(t.ClusterIDs) > 1 {
		var ends []string
		for _, id := range t.ClusterIDs {
			isOther := func(s placedSpan) bool { return s.Cause != "" || s.file.ClusterID != id }
			if s := latestSpan(slices.DeleteFunc(slices.Clone(t.spans), isOther)); s != nil {
				ends = append(ends, fmt.Sprintf("%s for cluster %s", FormatTime(s.Rounded().To), id))
			}
		}
		return time.Time{}, fmt.Errorf(`%s has the archives of several clusters: replace "latest" with %s`,
			x.dir, strings.Join(ends, ", or with "))
	}
	last := latestSpan(t.spans)
	for _, name := range slices.Sorted(maps.Keys(x.damage)) {
		if name > last.file.Name {
			return time.Time{}, fmt.Errorf(`%w, or replace "latest" with %s`,
				x.damage[name], FormatTime(t.latest.Rounded().To))
		}
	}
	return last.To, nil
}

// isJustAfterEnd reports whether the archive's end may stand for a later time, such as the present while the archiver
// runs. That is not so after a gap has begun, because the moment before a gap may already lack MaxLoss of the writes.
func (t *Timeline) isJustAfterEnd(at time.Time) bool {
	if t.latest == nil || !latestSpan(t.spans).To.Equal(t.latest.To) {
		return false
	}
	return at.After(t.latest.To) && at.Sub(t.latest.To) <= MaxLoss
}

// endMeantBy returns the end of a period that a time just after it stands for, or else that time.
func (t *Timeline) endMeantBy(at time.Time) time.Time {
	if t.isJustAfterEnd(at) {
		return t.latest.To
	}
	for _, p := range t.Periods {
		if at.Equal(p.Rounded().To) { // Messages round a period of one instant up, beyond its end.
			return p.To
		}
	}
	return at
}

// find returns the span with a moment. The error names the nearest moments that have one.
func (t *Timeline) find(at time.Time) (placedSpan, error) {
	if latest, err := t.Latest(); err != nil {
		return placedSpan{}, err
	} else if at.Equal(latest) {
		return *t.latest, nil
	}
	next := slices.IndexFunc(t.Periods, func(p Period) bool { return !p.To.Before(at) })
	if next >= 0 && t.Periods[next].contains(at) {
		restores := func(s placedSpan) bool { return s.Cause == "" && s.contains(at) }
		return t.spans[slices.IndexFunc(t.spans, restores)], nil
	}
	gap, _ := t.explain(Period{From: at.Add(-1), To: at.Add(1)})
	if !gap.IsEverything() && len(gap.Partitions) == 0 {
		gap.Cause += "; the other tables can, with --table"
	}
	err := fmt.Errorf("%s cannot be restored (%s)", FormatTime(at), gap.Cause)
	switch {
	case len(t.Periods) == 0 || at.Equal(latestSpan(t.spans).To):
		// The time is not rounded, because no period has it if the archiver's clock was set back.
		newest := t.latest.To.UTC().Format(time.RFC3339Nano)
		return placedSpan{}, fmt.Errorf("%w: the nearest time that works is %s", err, newest)
	case next == -1:
		last := t.Periods[len(t.Periods)-1].Rounded()
		return placedSpan{}, fmt.Errorf("%w: the nearest time that works is %s", err, FormatTime(last.To))
	case next == 0:
		first := t.Periods[0].Rounded()
		return placedSpan{}, fmt.Errorf("%w: the nearest time that works is %s", err, FormatTime(first.From))
	}
	return placedSpan{}, fmt.Errorf("%w: the nearest times that work are %s and %s", err,
		FormatTime(t.Periods[next-1].Rounded().To), FormatTime(t.Periods[next].Rounded().From))
}
