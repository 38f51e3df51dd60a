package main

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// minRuns is the number of separate runs that a range needs. A ratio between two systems varies more from one run of
// the harness to the next than within a run.
const minRuns = 3

// runs has the reports of one step, each from its own start of the harness.
type runs []*report.Report

// merged returns the samples of all runs.
func (r runs) merged() *report.Report {
	all := new(report.Report)
	for _, run := range r {
		all.Merge(run)
	}
	return all
}

// rangeOf returns the lowest and the highest figure of the runs. It returns "" if there are fewer than minRuns, or if
// one lacks the figure, so a page cannot show only the better ones.
func (r runs) rangeOf(figure func(*report.Report) (float64, bool)) string {
	if len(r) < minRuns {
		return ""
	}
	figures := make([]float64, len(r))
	for i, run := range r {
		var ok bool
		if figures[i], ok = figure(run); !ok {
			return ""
		}
	}
	low, high := number(slices.Min(figures)), number(slices.Max(figures))
	if low == high {
		return low
	}
	return low + "–" + high
}

// format returns the text of a cell, or "" if the runs lack the figure. There is at least one run.
type format func(r runs, system, metric string) string

// rangeOfMedians shows the lowest and the highest median of the runs.
func rangeOfMedians(r runs, system, metric string) string {
	return r.rangeOf(func(run *report.Report) (float64, bool) {
		if series := run.Find(system, metric); series != nil {
			return series.Median(), true
		}
		return 0, false
	})
}

// advantageOver compares the system with a peer within each run, and shows the range. Above 1, the system is better.
func advantageOver(peer string) format {
	return func(r runs, system, metric string) string {
		return r.rangeOf(func(run *report.Report) (float64, bool) { return run.Advantage(system, peer, metric) })
	}
}

// againstTarget is like rangeOfMedians, and says whether the slowest run has reached a rate.
func againstTarget(rate float64) format {
	return func(r runs, system, metric string) string {
		rates := rangeOfMedians(r, system, metric)
		misses := func(run *report.Report) bool { return run.Find(system, metric).Median() < rate }
		switch {
		case rates == "":
			return ""
		case slices.ContainsFunc(r, misses):
			return rates + "; the slowest run **misses** " + number(rate)
		}
		return rates + "; every run reaches " + number(rate)
	}
}

// medianAndRange shows the median of all samples, followed by their range if they differ.
func medianAndRange(r runs, system, metric string) string {
	series := r.merged().Find(system, metric)
	if series == nil {
		return ""
	}
	low, high := number(slices.Min(series.Samples)), number(slices.Max(series.Samples))
	if low == high {
		return low
	}
	return fmt.Sprintf("%s (%s–%s)", number(series.Median()), low, high)
}

func median(r runs, system, metric string) string {
	if series := r.merged().Find(system, metric); series != nil {
		return number(series.Median())
	}
	return ""
}

func unit(r runs, system, metric string) string {
	if series := r[0].Find(system, metric); series != nil {
		return series.Unit
	}
	return ""
}

func durability(r runs, system, _ string) string { return r[0].Durability[system] }

func machine(r runs, _, _ string) string { return r[0].Machine }

// number keeps three significant digits, because no measurement here repeats to more than that.
func number(value float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'g', 3, 64), 64) // The text is a valid number.
	return report.Number(rounded)
}
