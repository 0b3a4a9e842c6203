package cli

import (
	"slices"
	"time"

	"unkai/internal/api"
)

// hourWidth is how many columns the last hour takes.
const hourWidth = 16

// bars draws an hour of samples, the last of which is the newest, each column as high as its
// highest sample. Where there was none it is empty.
func bars(samples []int64, seconds int) string {
	steps := []rune("▁▂▃▄▅▆▇█")
	each := max(1, 3600/max(1, seconds)/hourWidth)
	highest := slices.Max(append([]int64{1}, samples...))
	out := make([]rune, hourWidth)
	for i := range out {
		to := len(samples) - each*(hourWidth-1-i)
		if to <= 0 {
			out[i] = ' '
			continue
		}
		out[i] = steps[slices.Max(samples[max(0, to-each):to])*int64(len(steps)-1)/highest]
	}
	return string(out)
}

// historyOf is what a node did in the last hour; nil: it is not known.
func (l *look) historyOf(id string) *api.NodeHistory {
	if l.hour != nil {
		for i := range l.hour.Nodes {
			if l.hour.Nodes[i].Node == id {
				return &l.hour.Nodes[i]
			}
		}
	}
	return nil
}

// hourFigures are the failures, operations and latencies of a node in the last hour, and what these
// columns are sorted by.
func (l *look) hourFigures(id string) (cells [3]string, by [3]float64) {
	h := l.historyOf(id)
	if h == nil || len(h.Reads) == 0 || len(h.Writes) != len(h.Reads) || len(h.ReadP99) != len(h.Reads) || len(h.WriteP99) != len(h.Reads) {
		return [3]string{"-", "-", "-"}, [3]float64{-1, -1, -1}
	}
	operations, slowest := make([]int64, len(h.Reads)), make([]int64, len(h.Reads))
	for i := range h.Reads {
		operations[i], slowest[i] = h.Reads[i]+h.Writes[i], max(h.ReadP99[i], h.WriteP99[i])
		by[1] += float64(operations[i])
		by[2] = max(by[2], float64(slowest[i]))
	}
	for _, n := range h.Failures {
		by[0] += float64(n)
	}
	return [3]string{rate(by[0]), bars(operations, l.hour.SampleSeconds), bars(slowest, l.hour.SampleSeconds)}, by
}

// hourEvery is how old the last hour may be that is shown.
const hourEvery = 10 * time.Second
