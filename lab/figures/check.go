package figures

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
)

// Load reads a report that Save has written.
func Load(path string) (*Report, error) {
	b, err := os.ReadFile(path) //#nosec G304 -- the caller's
	if err != nil {
		return nil, err
	}
	r := &Report{}
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

// between is by how much the ratios of two runs differ although nothing has changed and each of
// them sees no noise: in where memory lies, or in what else a machine's host does. The widest
// that was seen is 1.32.
const between = 1.5

// Check holds the figures of our systems against those of an earlier run, on whatever
// machine that was. What counts are their ratios to the figures of one system that both runs
// have, which is named as "name, setting". Of the figures less is better, of those in more
// more. It writes what it finds, and returns an error if a ratio has become worse by more than
// noise: the ranges of the two runs' trials lie further apart than twice the width of the wider one.
func (r *Report) Check(w io.Writer, before *Report, beside string, less, more []string) error {
	worse, compared := 0, 0
	_, _ = fmt.Fprintf(w, "ratios to %s %30s %8s %8s %8s\n", beside, "before", "now", "noise", "worse by")
	for _, e := range r.Systems {
		for _, figure := range slices.Concat(less, more) {
			old, now := before.ratios(e, beside, figure), r.ratios(e, beside, figure)
			if e.Name != Ours || e.label() == beside || len(old) == 0 || len(now) == 0 {
				continue
			}
			compared++
			gap := slices.Min(now) / slices.Max(old)
			if slices.Contains(more, figure) {
				gap = slices.Min(old) / slices.Max(now)
			}
			width := max(slices.Max(old)/slices.Min(old), slices.Max(now)/slices.Min(now))
			noise := max(between, width*width)
			verdict := ""
			if gap > noise {
				verdict = "  WORSE"
				worse++
			}
			was, _ := median(old)
			is, _ := median(now)
			_, _ = fmt.Fprintf(w, "%-26s %-24s %8.2f %8.2f %8.2f %8.2f%s\n",
				e.label(), figure, was, is, noise, gap, verdict)
		}
	}
	switch {
	case compared == 0:
		return fmt.Errorf("the two runs have nothing to compare beside %s", beside)
	case worse > 0:
		return fmt.Errorf("%d of %d ratios are worse than on %s, by more than noise",
			worse, compared, before.Date.Format("2 January 2006"))
	}
	return nil
}

func (e *Entry) label() string { return e.Name + ", " + e.Setting }

// ratios returns a figure of the system like e by that of another one, trial by trial.
func (r *Report) ratios(e *Entry, beside, figure string) (all []float64) {
	of := r.find(e.Name, e.Setting)
	i := slices.IndexFunc(r.Systems, func(e *Entry) bool { return e.label() == beside })
	if of == nil || i < 0 {
		return nil
	}
	base := r.Systems[i].Figures[figure]
	for i, v := range of.Figures[figure][:min(len(of.Figures[figure]), len(base))] {
		if v > 0 && base[i] > 0 {
			all = append(all, v/base[i])
		}
	}
	return all
}
