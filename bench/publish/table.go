package main

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// table declares which figure each cell shows. A figure has three names: a step of report.sh, a system and a metric.
// A cell joins each name from the parts in its row, its column and the field all, in that order.
//
// Suppose that a row has the metric "write", a column the system "etcd", and all has the step "loads" and the metric
// ": p99". Their cell then shows the metric "write: p99" of etcd, from the results of the step loads.
type table struct {
	// all applies to every cell. Its title is that of the first column.
	all line
	// Without rows, the table has one for each system that all.step has measured.
	rows, columns []line
}

// line is a row, a column, or a figure in a sentence.
type line struct {
	title                string
	step, system, metric string
	// show formats the cells. That of the row comes first, then that of the column and of all. Default: medianAndRange.
	show format
}

// format returns the text of a cell, or "" if the run lacks the figure.
type format func(run *report.Report, system, metric string) string

// render returns the rows and columns that have a figure, and the titles of the others.
func (t table) render(measured results) (rendered report.Table, omitted []string) {
	rows, columns := slices.Clone(t.rows), slices.Clone(t.columns)
	if run := measured.step(t.all.step); rows == nil && run != nil {
		rows = systems(run.Systems()...)
	}
	isEmpty := func(l line, rows, columns []line) bool {
		for _, row := range rows {
			if slices.ContainsFunc(columns, func(column line) bool { return t.cell(measured, row, column) != "" }) {
				return false
			}
		}
		omitted = append(omitted, l.title)
		return true
	}
	rows = slices.DeleteFunc(rows, func(row line) bool { return isEmpty(row, []line{row}, columns) })
	columns = slices.DeleteFunc(columns, func(column line) bool { return isEmpty(column, rows, []line{column}) })

	header := []string{t.all.title}
	for _, column := range columns {
		header = append(header, column.title)
	}
	rendered = report.Table{header}
	for _, row := range rows {
		cells := []string{row.title}
		for _, column := range columns {
			cells = append(cells, t.cell(measured, row, column))
		}
		rendered = append(rendered, cells)
	}
	return rendered, omitted
}

func (t table) cell(measured results, row, column line) string {
	var cell line
	for _, part := range []line{row, column, t.all, {show: medianAndRange}} {
		cell.step += part.step
		cell.system += part.system
		cell.metric += part.metric
		if cell.show == nil {
			cell.show = part.show
		}
	}
	return measured.figure(cell)
}

// figure returns the text for a line that has all its fields, or "" if the figure has not been measured.
func (r results) figure(l line) string {
	run := r.step(l.step)
	if run == nil {
		return ""
	}
	return l.show(run, l.system, l.metric)
}

// systems returns a line for each system, with its name as the title.
func systems(names ...string) (lines []line) {
	for _, name := range names {
		lines = append(lines, line{title: code(name), system: name})
	}
	return lines
}

func medianAndRange(run *report.Report, system, metric string) string {
	return summarize(run.Find(system, metric))
}

func median(run *report.Report, system, metric string) string {
	if series := run.Find(system, metric); series != nil {
		return number(series.Median())
	}
	return ""
}

func durability(run *report.Report, system, _ string) string { return run.Durability[system] }

// ratioTo divides each sample by the one that a peer has in the same round.
func ratioTo(peer string) format {
	return func(run *report.Report, system, metric string) string {
		return summarize(new(run.Ratios(system, peer, metric)))
	}
}

// gainOver is like ratioTo, but half the duration is also a gain of 2.
func gainOver(peer string) format {
	return func(run *report.Report, system, metric string) string {
		if series := run.Find(system, metric); series != nil && !series.HigherIsBetter {
			return ratioTo(system)(run, peer, metric)
		}
		return ratioTo(peer)(run, system, metric)
	}
}

// rangeOfRatiosTo is like ratioTo, but shows only the lowest and the highest ratio.
func rangeOfRatiosTo(peer string) format {
	return func(run *report.Report, system, metric string) string {
		samples := run.Ratios(system, peer, metric).Samples
		if len(samples) == 0 {
			return ""
		}
		return number(slices.Min(samples)) + "–" + number(slices.Max(samples))
	}
}

// summarize returns the median, followed by the range if the samples differ.
func summarize(series *report.Series) string {
	if series == nil || len(series.Samples) == 0 {
		return ""
	}
	low, high := number(slices.Min(series.Samples)), number(slices.Max(series.Samples))
	if low == high {
		return low
	}
	return fmt.Sprintf("%s (%s–%s)", number(series.Median()), low, high)
}

// number keeps three significant digits, because no measurement here repeats to more than that.
func number(value float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'g', 3, 64), 64) // The text is a valid number.
	return report.Number(rounded)
}
