package harness

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// LineChart is a grid of plots in two columns. Each plot has one line for each label.
type LineChart struct {
	Title  string
	XLabel string
	Labels []string
	Plots  []Plot
}

// Plot shows lines over common x values, in ascending order.
type Plot struct {
	Title string
	X     []float64
	Lines [][]float64
	IsLog bool // The y axis is logarithmic, and starts at 1
}

// The layout of a plot, in pixels.
const (
	plotWidth   = 280
	plotHeight  = 110
	plotLeft    = 60
	plotSpacing = plotHeight + 3*rowHeight
)

var lineColors = []string{"#0969da", "#bf8700", "#cf222e", "#1a7f37", "#8250df"}

// Save writes the chart to an SVG file, unless path is empty.
func (c LineChart) Save(path string) error {
	if path == "" {
		return nil
	}
	var body strings.Builder
	drawLabel(&body, chartMargin, rowHeight, `font-size="16" font-weight="bold"`, c.Title)
	for i, label := range c.Labels {
		drawLabel(&body, chartMargin+i*130, 2*rowHeight, `fill="`+lineColors[i%len(lineColors)]+`"`, "— "+label)
	}
	for i, p := range c.Plots {
		fmt.Fprintf(&body, `<g transform="translate(%d %d)">`+"\n", plotLeft+i%2*chartWidth/2, 4*rowHeight+i/2*plotSpacing)
		p.draw(&body, c.XLabel)
		body.WriteString("</g>\n")
	}
	return saveSVG(path, c.Title, 3*rowHeight+(len(c.Plots)+1)/2*plotSpacing, body.String())
}

func drawLabel(body *strings.Builder, x, y int, attributes, text string) {
	fmt.Fprintf(body, `<text x="%d" y="%d" %s>%s</text>`+"\n", x, y, attributes, html.EscapeString(text))
}

func (p Plot) draw(body *strings.Builder, xLabel string) {
	highest := max(slices.Max(slices.Concat(p.Lines...)), 10)
	scale, lowest := func(y float64) float64 { return y }, "0"
	if p.IsLog {
		scale, lowest = func(y float64) float64 { return math.Log(max(y, 1)) }, "1"
	}
	first, last := p.X[0], p.X[len(p.X)-1]
	drawLabel(body, 0, -12, `font-weight="bold"`, p.Title)
	drawLabel(body, -6, 8, `text-anchor="end"`, FormatNumber(highest))
	drawLabel(body, -6, plotHeight, `text-anchor="end"`, lowest)
	for i, text := range []string{fmt.Sprint(first), xLabel, fmt.Sprint(last)} {
		drawLabel(body, i*plotWidth/2, plotHeight+18, `text-anchor="middle"`, text)
	}
	fmt.Fprintf(body, `<path d="M0 0V%dH%d" fill="none" stroke="#b6bec7"/>`+"\n", plotHeight, plotWidth)
	for i, line := range slices.Backward(p.Lines) {
		fmt.Fprintf(body, `<polyline fill="none" stroke-width="2" stroke="%s" points="`, lineColors[i%len(lineColors)])
		for k, y := range line {
			fmt.Fprintf(body, "%.0f,%.0f ", (p.X[k]-first)/max(last-first, 1)*plotWidth, (1-scale(y)/scale(highest))*plotHeight)
		}
		body.WriteString(`"/>` + "\n")
	}
}
