package report

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Table holds rows of equal length. The first row is the header.
type Table [][]string

// String renders the table as aligned Markdown. A table that has only a header renders as "".
func (t Table) String() string {
	if len(t) < 2 {
		return ""
	}
	widths := make([]int, len(t[0]))
	for _, row := range t {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	var rule []string
	for _, width := range widths {
		rule = append(rule, strings.Repeat("-", width))
	}
	escape := strings.NewReplacer("|", `\|`, "\n", "; ")
	var text strings.Builder
	for _, row := range slices.Concat(t[:1], Table{rule}, t[1:]) {
		for i, cell := range row {
			fmt.Fprintf(&text, "| %-*s ", widths[i], escape.Replace(cell))
		}
		text.WriteString("|\n")
	}
	return text.String()
}

// String renders the report as Markdown. The table is the Overview if there are Headlines, and otherwise the Details.
func (r *Report) String() string {
	text := fmt.Sprintf("`%s`, %s, %s\n", r.Command, r.Date.Format(time.DateOnly), r.Machine)
	if r.Load != nil {
		text += r.Load.String() + "\n"
	}
	table := r.Details()
	if len(r.Headlines) > 0 {
		table = r.Overview()
	}
	text += "\n" + table.String()
	if r.Baseline != nil {
		text += fmt.Sprintf("\nCompared with %s:\n\n%s", r.Baseline.Command, Compare(r.Baseline, r))
	}
	for _, note := range r.Notes {
		text += "\n" + note + "\n"
	}
	return text
}

// Systems returns the names of the systems, in the order of their first series.
func (r *Report) Systems() (names []string) {
	for _, s := range r.Series {
		if !slices.Contains(names, s.System) {
			names = append(names, s.System)
		}
	}
	return names
}

// Overview returns the medians of the Headlines, with one column for each system.
func (r *Report) Overview() Table {
	systems := r.Systems()
	table := Table{append([]string{"median"}, systems...)}
	for _, metric := range r.Headlines {
		row := []string{metric}
		for _, system := range systems {
			cell := ""
			if s := r.Find(system, metric); s != nil {
				cell = Number(s.Median()) + " " + s.Unit
			}
			row = append(row, cell)
		}
		table = append(table, row)
	}
	row := []string{durabilityHeading}
	for _, system := range systems {
		row = append(row, r.Durability[system])
	}
	return append(table, row)
}

const durabilityHeading = "an acknowledged write is on"

// Details returns one row for each series and each check.
func (r *Report) Details() Table {
	table := Table{{"system", "metric", "median (range)", "unit", "target", "result"}}
	for _, s := range r.Series {
		result := ""
		if s.Missed() {
			result = "MISSED"
		} else if s.Target != nil {
			result = "met"
		}
		table = append(table, []string{s.System, s.Name, s.Summary(), s.Unit, s.target(), result})
	}
	for _, c := range r.Checks {
		result := "passed"
		if c.Error != "" {
			result = "FAILED"
		}
		table = append(table, []string{c.System, c.Name, "", "", "", result})
	}
	if slices.ContainsFunc(r.Series, func(s Series) bool { return r.Durability[s.System] != "" }) {
		table[0] = append(table[0], durabilityHeading)
		for i := 1; i < len(table); i++ {
			table[i] = append(table[i], r.Durability[table[i][0]])
		}
	}
	return table
}

// Summary returns the median, followed by the range if the samples differ.
func (s Series) Summary() string {
	low, high := slices.Min(s.Samples), slices.Max(s.Samples)
	if low == high {
		return Number(low)
	}
	return fmt.Sprintf("%s (%s–%s)", Number(s.Median()), Number(low), Number(high))
}

func (s Series) target() string {
	switch {
	case s.Target == nil:
		return ""
	case s.HigherIsBetter:
		return "≥ " + Number(*s.Target)
	default:
		return "≤ " + Number(*s.Target)
	}
}

// Number formats a value with three significant digits, or from 100 up as an integer with commas.
func Number(value float64) string {
	if value < 0 {
		return "-" + Number(-value)
	}
	if value < 100 || math.IsNaN(value) {
		return strconv.FormatFloat(value, 'g', 3, 64)
	}
	text := strconv.FormatFloat(value, 'f', 0, 64)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Progress returns a function that prints one line, prefixed with the time since this call.
func Progress(w io.Writer) func(format string, args ...any) {
	start := time.Now()
	return func(format string, args ...any) {
		_, _ = fmt.Fprintf(w, "%6.1fs  %s\n", time.Since(start).Seconds(), fmt.Sprintf(format, args...))
	}
}
