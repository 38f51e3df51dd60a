package figures

import (
	"fmt"
	"regexp"
)

// Sooner says by what factor the least median of a figure among our systems is below the least among
// the others. Ours and others are regular expressions that choose by "name, setting; writes; reads".
// It returns three cells of a table: the two systems, and the factor.
func (r *Report) Sooner(figure, ours, others string) string {
	return r.lead(figure, ours, others, func(a, b float64) float64 { return b / a })
}

// More is Sooner for a figure of which more is better.
func (r *Report) More(figure, ours, others string) string {
	return r.lead(figure, ours, others, func(a, b float64) float64 { return a / b })
}

func (r *Report) lead(figure, ours, others string, factor func(a, b float64) float64) string {
	best := func(our bool, pattern string) (found *Entry, value float64) {
		chosen := regexp.MustCompile(pattern) // a template's, which makes an error of a panic
		for _, e := range r.Systems {
			v, ok := e.Median(figure)
			ok = ok && (e.Name == Ours) == our && chosen.MatchString(e.label()+"; "+e.Writes+"; "+e.Reads)
			if ok && (found == nil || factor(v, value) > 1) {
				found, value = e, v
			}
		}
		return found, value
	}
	we, a := best(true, ours)
	they, b := best(false, others)
	if we == nil || they == nil {
		return "– | – | –"
	}
	return fmt.Sprintf("%s: %s | %s: %s | **%.1f×**", we.Setting, number(a), they.label(), number(b), factor(a, b))
}
