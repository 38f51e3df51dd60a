package report

import (
	"errors"
	"fmt"
	"slices"
)

// Compare returns a table of the series that both reports have, with the ratio of their medians.
func Compare(baseline, current *Report) Table {
	table := Table{{"system", "metric", "unit", "baseline", "current", "current/baseline"}}
	for _, now := range current.Series {
		before := baseline.Find(now.System, now.Name)
		if before == nil {
			continue
		}
		ratio := "–"
		if before.Median() != 0 {
			ratio = fmt.Sprintf("%.2f", now.Median()/before.Median())
		}
		table = append(table, []string{now.System, now.Name, now.Unit, before.Summary(), now.Summary(), ratio})
	}
	return table
}

// Advantage returns how many times better the median of a system is than that of a peer. For example, twice the
// throughput and half the latency are both an advantage of 2. ok is false unless both have the metric.
func (r *Report) Advantage(system, peer, metric string) (factor float64, ok bool) {
	ours, theirs := r.Find(system, metric), r.Find(peer, metric)
	if ours == nil || theirs == nil {
		return 0, false
	}
	if ours.HigherIsBetter {
		return ours.Median() / theirs.Median(), true
	}
	return theirs.Median() / ours.Median(), true
}

// AddAdvantage adds a series with the Advantage of a system over a peer. The target is the smallest acceptable factor.
// AddAdvantage does nothing unless both have the metric.
func (r *Report) AddAdvantage(system, peer, metric string, target float64) {
	if factor, ok := r.Advantage(system, peer, metric); ok {
		r.Add(system, Metric{Name: metric + ", advantage over " + peer, Unit: "×"}.AtLeast(target), factor)
	}
}

// AddPercentile adds a series with one percentile of another series, which must exist. The limit is its upper target.
func (r *Report) AddPercentile(system, metric string, percent, limit float64) {
	series := r.Find(system, metric)
	summary := Metric{Name: fmt.Sprintf("%s, p%v", metric, percent), Unit: series.Unit}
	r.Add(system, summary.AtMost(limit), series.Percentile(percent))
}

// minimumNoise is the factor by which two runs may differ without any change. The largest factor
// observed was 1.32.
const minimumNoise = 1.5

// Regressions compares two runs that may come from different machines. It divides each sample by
// the corresponding sample of the reference system, and returns an error for each series whose
// ratios have become worse by more than noise. Noise is the square of the wider of the two ranges,
// and at least 1.5. It is also an error if nothing can be compared.
func Regressions(baseline, current *Report, reference string) error {
	var errs []error
	compared := false
	for _, s := range current.Series {
		before := baseline.Ratios(s.System, reference, s.Name).Samples
		now := current.Ratios(s.System, reference, s.Name).Samples
		if s.System == reference || s.IsTail || len(before) == 0 || len(now) == 0 {
			continue
		}
		compared = true
		gap := slices.Min(now) / slices.Max(before)
		if s.HigherIsBetter {
			gap = slices.Min(before) / slices.Max(now)
		}
		spread := max(slices.Max(before)/slices.Min(before), slices.Max(now)/slices.Min(now))
		if gap > max(minimumNoise, spread*spread) {
			errs = append(errs, fmt.Errorf("%s: %s is %.2f times worse relative to %s",
				s.System, s.Name, gap, reference))
		}
	}
	if !compared {
		return fmt.Errorf("the runs have no metric in common with the reference system %q", reference)
	}
	return errors.Join(errs...)
}

// Ratios divides each sample of a system by the sample of the reference system from the same round. It omits rounds
// with a sample that is not positive. The result has no samples unless both systems have the metric.
func (r *Report) Ratios(system, reference, metric string) Series {
	ratios := Series{System: system, Metric: Metric{Name: metric, Unit: "×"}}
	series, base := r.Find(system, metric), r.Find(reference, metric)
	if series == nil || base == nil {
		return ratios
	}
	for i := range min(len(series.Samples), len(base.Samples)) {
		if series.Samples[i] > 0 && base.Samples[i] > 0 {
			ratios.Samples = append(ratios.Samples, series.Samples[i]/base.Samples[i])
		}
	}
	return ratios
}
