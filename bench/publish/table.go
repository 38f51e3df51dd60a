package main

import (
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// table declares which figure each cell shows. A figure has three names: a step of report.sh, a system and a metric.
// A cell joins each name from the parts in its row, its column and the field all, in that order.
//
// Suppose that a row has the metric "write", a column the system "etcd", and all has the step "loads" and the metric
// ": p99". Their cell then shows the metric "write: p99" of etcd, from the results of the step loads.
type table struct {
	// all applies to every cell. Its title is that of the first column.
	all           line
	rows, columns []line
	// measuredRows, if set, replaces rows. It gets the first run of all.step.
	measuredRows func(*report.Report) []line
}

// line is a row, a column, or a figure in a sentence.
type line struct {
	title                string
	step, system, metric string
	// show formats the cells. That of the row comes first, then that of the column and of all. Default: medianAndRange.
	show format
}

// render returns the rows and columns that have a figure, and the titles of the others.
func (t table) render(measured results) (rendered report.Table, omitted []string) {
	rows, columns := slices.Clone(t.rows), slices.Clone(t.columns)
	if runs := measured.step(t.all.step); t.measuredRows != nil && runs != nil {
		rows = t.measuredRows(runs[0])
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
	runs := r.step(l.step)
	if runs == nil {
		return ""
	}
	return l.show(runs, l.system, l.metric)
}

// eachSystem returns a line for each system of a run.
func eachSystem(run *report.Report) (lines []line) {
	for _, name := range run.Systems() {
		lines = append(lines, line{title: code(name), system: name})
	}
	return lines
}

// eachRow returns a line for each row that the subcommand rows has measured, so that none can be left out.
func eachRow(run *report.Report) (lines []line) {
	for _, name := range run.Headlines {
		if !strings.Contains(name, ", advantage over ") {
			lines = append(lines, line{title: code(name), metric: name})
		}
	}
	return lines
}
