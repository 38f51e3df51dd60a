package figures

import (
	_ "embed" // the plot's template
	"math"
)

//go:embed plot.svg.tmpl
var plot string

// A Chart compares one figure of all systems by bars.
type Chart struct {
	Title, Figure string
	// Logarithmic bars begin at the tenth of a power of ten below the least value.
	Logarithmic bool
	// But says what to know beside an entry's figure, if anything. Default: nothing.
	But func(*Entry) string
}

// A panel is a chart as it is drawn.
type panel struct {
	Chart
	X, Y int
	Bars []bar
}

type bar struct {
	Label, Text   string
	Y, Width, End int
	Ours          bool
}

// Sizes in the plot, in pixels.
const (
	chartWidth, barLeft, barWidth, rowHeight, headHeight = 480, 190, 180, 20, 40
)

// Panels are the charts, drawn two in a row.
func (r *Report) Panels() []panel {
	panels := make([]panel, len(r.Charts))
	for i, c := range r.Charts {
		panels[i] = panel{Chart: c, X: i % 2 * chartWidth, Y: i / 2 * r.chartHeight(), Bars: r.bars(c)}
	}
	return panels
}

// Width and Height are those of the plot.
func (r *Report) Width() int { return 2 * chartWidth }

// Height is that of all rows of charts.
func (r *Report) Height() int { return (len(r.Charts) + 1) / 2 * r.chartHeight() }

func (r *Report) chartHeight() int { return headHeight + len(r.Systems)*rowHeight + rowHeight/2 }

func (r *Report) bars(c Chart) []bar {
	least, most := math.Inf(1), 0.0
	for _, e := range r.Systems {
		if v, ok := e.Median(c.Figure); ok && v > 0 {
			least, most = min(least, v), max(most, v)
		}
	}
	scale := func(v float64) float64 { return v / most }
	if c.Logarithmic {
		floor := math.Floor(math.Log10(least)) - 0.1
		scale = func(v float64) float64 { return (math.Log10(v) - floor) / (math.Log10(most) - floor) }
	}
	bars := make([]bar, len(r.Systems))
	for i, e := range r.Systems {
		b := bar{Label: e.label(), Text: "–", Y: headHeight + i*rowHeight, Ours: e.Name == Ours}
		if v, ok := e.Median(c.Figure); ok && v > 0 {
			b.Text, b.Width = number(v), int(barWidth*scale(v))
			if c.But != nil {
				b.Text += c.But(e)
			}
		}
		b.End = barLeft + b.Width + 6
		bars[i] = b
	}
	return bars
}
