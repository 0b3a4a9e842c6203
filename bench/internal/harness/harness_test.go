package harness

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

func TestRoundsRotate(t *testing.T) {
	var got string
	for round, c := range Alternate("test", 3, []system.Config{{Name: "a"}, {Name: "b"}, {Name: "c"}}) {
		got += fmt.Sprintf("%d%s ", round, c)
	}
	if got != "0a 0b 0c 1b 1c 1a 2c 2a 2b " {
		t.Errorf("got %s", got)
	}
}

// The median of these ratios is 0.75, although the first system has the higher median.
func TestRatioAgreesWithMedians(t *testing.T) {
	if got := FormatRatio(sample.Values{45, 21, 48}, sample.Values{60, 30, 32}); got != "1.41 (0.70–1.50)" {
		t.Errorf("got %s", got)
	}
}

func TestFormatNumber(t *testing.T) {
	for x, want := range map[float64]string{0.44: "0.440", 48.26: "48.3", 99.97: "100", 999.6: "1,000", 45_049: "45,000", 1_236_000: "1,240,000"} {
		if got := FormatNumber(x); got != want {
			t.Errorf("%v: got %s, want %s", x, got, want)
		}
	}
}

func TestChartIsProportionalAndEscaped(t *testing.T) {
	path := filepath.Join(t.TempDir(), "chart.svg")
	bars := []Bar{{Label: "a<b", Rounds: sample.Values{10, 50, 60}}, {Rounds: sample.Values{100}}}
	if err := (Chart{Title: "&", Panels: []Panel{{Bars: bars}}}).Save(path); err != nil {
		t.Fatal(err)
	}
	var svg struct {
		Texts []string `xml:"text"`
		Rects []struct {
			Width string `xml:"width,attr"`
		} `xml:"rect"`
	}
	text, err := os.ReadFile(path)
	if err := cmp.Or(err, xml.Unmarshal(text, &svg)); err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(svg.Rects) != "[{100%} {225.0} {450.0}]" || !slices.Contains(svg.Texts, "a<b") {
		t.Errorf("got %+v", svg)
	}
}
