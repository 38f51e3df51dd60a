// Package render writes a report as one HTML file, and its plots as SVG.
package render

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"image/color"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

//go:embed report.html
var pageTemplate string

// palette holds the colors of Okabe and Ito, which readers with color blindness can tell apart.
var palette = []color.RGBA{
	{0, 114, 178, 255}, {213, 94, 0, 255}, {0, 158, 115, 255}, {204, 121, 167, 255},
	{230, 159, 0, 255}, {86, 180, 233, 255}, {0, 0, 0, 255},
}

// SaveHTML writes a page that needs no other file and no network. It creates the file's directory.
func SaveHTML(r *report.Report, path string) error {
	page := struct {
		*report.Report
		Plots      []template.HTML
		Comparison report.Table
	}{Report: r}
	for _, p := range plots(r) {
		svg, err := drawPlot(r, p)
		if err != nil {
			return err
		}
		page.Plots = append(page.Plots, template.HTML(svg)) //#nosec G203 -- vgsvg escapes the labels
	}
	if r.Baseline != nil {
		page.Comparison = report.Compare(r.Baseline, r)
	}
	var html bytes.Buffer
	if err := template.Must(template.New("").Parse(pageTemplate)).Execute(&html, page); err != nil {
		return err
	}
	return writeFile(path, html.String())
}

// SavePlots writes each plot to a file that is named after its title. It creates the directory.
func SavePlots(r *report.Report, dir string) error {
	for _, p := range plots(r) {
		svg, err := drawPlot(r, p)
		if err != nil {
			return err
		}
		if err := writeFile(filepath.Join(dir, p.FileName()), svg); err != nil {
			return err
		}
	}
	return nil
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(content), 0o644) //#nosec G306 -- results are not secret
}

// plots returns the plots that have at least one visible point.
func plots(r *report.Report) (all []report.Plot) {
	for _, c := range r.Curves {
		if len(visiblePoints(c)) > 0 && !slices.Contains(all, c.Plot) {
			all = append(all, c.Plot)
		}
	}
	return all
}

func visiblePoints(c report.Curve) (points plotter.XYs) {
	for _, point := range c.Points {
		if x, y := point[0], point[1]; (x > 0 || !c.LogX) && (y > 0 || !c.LogY) {
			points = append(points, plotter.XY{X: x, Y: y})
		}
	}
	return points
}

// drawPlot returns an svg element. A system has the same color in all plots, and dashes tell its curves apart,
// unless the plot has ColorByLabel.
func drawPlot(r *report.Report, description report.Plot) (string, error) {
	const width, height, legendWidth = 590, 280, 170
	p := plot.New()
	p.Title.Text = description.Title
	p.Title.Padding = 8
	p.Add(plotter.NewGrid())
	legend := plot.NewLegend()
	legend.Top = true
	legend.Left = true
	legend.Padding = 5
	curvesOfSystem := make(map[string]int)
	for _, c := range r.Curves {
		points := visiblePoints(c)
		if c.Plot != description || len(points) == 0 {
			continue
		}
		line, err := plotter.NewLine(points)
		if err != nil {
			return "", fmt.Errorf("plot %q: %w", description.Title, err)
		}
		line.Width = vg.Points(1.5)
		if description.ColorByLabel {
			line.Color = palette[curvesOfSystem[c.System]%len(palette)]
			legend.Add(c.Label, line)
		} else {
			line.Color = palette[max(slices.Index(r.Systems(), c.System), 0)%len(palette)]
			line.Dashes = plotutil.Dashes(curvesOfSystem[c.System])
			legend.Add(strings.TrimSpace(c.System+" "+c.Label), line)
		}
		curvesOfSystem[c.System]++
		p.Add(line)
	}
	setAxis(&p.X, description.X, description.LogX)
	setAxis(&p.Y, description.Y, description.LogY)
	for _, style := range []*draw.TextStyle{
		&p.Title.TextStyle, &p.X.Label.TextStyle, &p.Y.Label.TextStyle,
		&p.X.Tick.Label, &p.Y.Tick.Label, &legend.TextStyle,
	} {
		style.Font = font.Font{Typeface: "Liberation", Variant: "Sans", Size: 10}
	}

	canvas := vgsvg.New(width, height)
	area := draw.New(canvas)
	area.FillPolygon(p.BackgroundColor, []vg.Point{{}, {X: width}, {X: width, Y: height}, {Y: height}})
	chart := draw.Crop(area, 6, -legendWidth, 6, -6)
	p.Draw(chart)
	if band := p.DataCanvas(chart); description.ShadeUntil > 0 {
		band.Min.X, band.Max.X = band.X(p.X.Norm(0)), band.X(p.X.Norm(description.ShadeUntil))
		band.SetColor(color.NRGBA{A: 32}) // translucent black
		band.Fill(band.Path())
	}
	legend.Draw(draw.Crop(area, width-legendWidth+8, 0, 0, -24))
	var svg strings.Builder
	if _, err := canvas.WriteTo(&svg); err != nil {
		return "", err
	}
	// vgsvg names only the font with which it measures the text. Arial has the same metrics.
	text := strings.ReplaceAll(svg.String(), "Liberation Sans", "Liberation Sans,Arial,sans-serif")
	return text[strings.Index(text, "<svg"):], nil
}

// setAxis must follow the last curve, because it extends the range of the data.
func setAxis(axis *plot.Axis, label string, logarithmic bool) {
	axis.Label.Text = label
	if !logarithmic {
		axis.Min = min(axis.Min, 0)
		axis.Tick.Marker = plot.TickerFunc(linearTicks)
		return
	}
	axis.Scale = plot.LogScale{}
	axis.Min /= 1.5
	axis.Max *= 1.5
	axis.Tick.Marker = plot.TickerFunc(logTicks)
}

// linearTicks labels the multiples of a round step, which include 0. plot.DefaultTicks may skip 0.
func linearTicks(low, high float64) (ticks []plot.Tick) {
	const maxSteps = 8
	candidates := logTicks((high-low)/maxSteps, high-low)
	if len(candidates) == 0 {
		return nil
	}
	step := candidates[0].Value
	for i := int(math.Ceil(low / step)); float64(i)*step <= high; i++ {
		ticks = append(ticks, plot.Tick{Value: float64(i) * step, Label: report.Number(float64(i) * step)})
	}
	return ticks
}

// logTicks labels 1, 2 and 5 times each power of ten. plot.LogTicks leaves a range within one decade without labels.
func logTicks(low, high float64) (ticks []plot.Tick) {
	for power := 0.001; power <= high; power *= 10 {
		for _, value := range []float64{power, 2 * power, 5 * power} {
			if value >= low && value <= high {
				ticks = append(ticks, plot.Tick{Value: value, Label: report.Number(value)})
			}
		}
	}
	return ticks
}
