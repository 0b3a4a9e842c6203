package harness

import (
	"errors"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"unkai/internal/base/sample"
)

// Chart is a horizontal bar chart. Each panel has its own scale, which starts at zero.
type Chart struct {
	Title  string
	Panels []Panel
}

// Panel is a group of bars.
type Panel struct {
	Title string
	Bars  []Bar
}

// Bar shows the median of several rounds, with a line from the lowest to the highest.
type Bar struct {
	Label     string
	Rounds    sample.Values
	Highlight bool
}

// The layout of a chart, in pixels.
const (
	chartWidth  = 720
	chartMargin = 16
	barLeft     = 190
	maxBarWidth = 450
	rowHeight   = 24
)

// Save writes the chart to an SVG file, unless path is empty. The chart has its own background, so
// it is readable on dark pages too.
func (c Chart) Save(path string) error {
	if path == "" {
		return nil
	}
	var body strings.Builder
	y := chartMargin + rowHeight/2
	drawText := func(x float64, attributes, text string) {
		fmt.Fprintf(&body, `<text x="%.0f" y="%d"%s>%s</text>`+"\n", x, y+4, attributes, html.EscapeString(text))
	}
	drawText(chartMargin, ` font-size="16" font-weight="bold"`, c.Title)
	y += rowHeight
	drawText(chartMargin, ` fill="#59636e"`, "Bars show medians and lines show the range of the rounds. Each group has its own scale.")
	for _, p := range c.Panels {
		y += rowHeight * 3 / 2
		drawText(chartMargin, ` font-weight="bold"`, p.Title)
		highest := 1.0
		for _, b := range p.Bars {
			highest = max(highest, slices.Max(b.Rounds))
		}
		scale := maxBarWidth / highest
		for _, b := range p.Bars {
			y += rowHeight
			color := "#b6bec7"
			if b.Highlight {
				color = "#54a0ec"
			}
			low, high := barLeft+scale*slices.Min(b.Rounds), barLeft+scale*slices.Max(b.Rounds)
			drawText(barLeft-8, ` text-anchor="end"`, b.Label)
			fmt.Fprintf(&body, `<rect x="%d" y="%d" width="%.1f" height="18" fill="%s"/>`+"\n", barLeft, y-9, scale*b.Rounds.Median(), color)
			fmt.Fprintf(&body, `<path d="M%.1f %dH%.1f" stroke="#1f2328"/>`+"\n", low, y, high)
			drawText(high+8, "", FormatNumber(b.Rounds.Median()))
		}
	}
	return saveSVG(path, c.Title, y+rowHeight, body.String())
}

func saveSVG(path, title string, height int, body string) error {
	svg := fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img" font-family="sans-serif" font-size="13" fill="#1f2328">
<title>%[3]s</title>
<rect width="100%%" height="100%%" fill="#fff"/>
%[4]s</svg>
`, chartWidth, height, html.EscapeString(title), body)
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(svg), 0o644)) //nolint:gosec // A chart is public
}
