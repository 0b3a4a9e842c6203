package bench

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// Text returns the report in human-readable form.
func (r *Report) Text() string {
	t := new(strings.Builder)
	fmt.Fprintf(t, "%s\n", r.describeWorkload())
	if r.Interrupted {
		fmt.Fprintf(t, "interrupted: the results are partial\n")
	}
	fmt.Fprintf(t, "\n%d operations in %.2f s: %s per second\n", r.Operations, r.Seconds, formatThousands(r.Throughput))
	fmt.Fprintf(t, "%d gets (%d misses), %d sets; %.2f µs of client CPU time per operation\n\n",
		r.Gets, r.Misses, r.Sets, r.ClientCPUMicros)
	if len(r.Latency) > 0 {
		fmt.Fprintf(t, "latency in µs\tcount\tmin\tmean\tp50\tp90\tp95\tp99\tp99.9\tp99.99\tmax\n")
	}
	for _, k := range []string{"get", "set", "all"} {
		if l, ok := r.Latency[k]; ok {
			fmt.Fprintf(t, "%s\t%d", k, l.Count)
			for _, v := range []float64{l.Min, l.Mean, l.P50, l.P90, l.P95, l.P99, l.P999, l.P9999, l.Max} {
				fmt.Fprintf(t, "\t%.0f", v)
			}
			fmt.Fprintf(t, "\n")
		}
	}
	r.printFailures(t)
	return alignColumns(t.String())
}

func (r *Report) printFailures(t *strings.Builder) {
	if !r.Failed() {
		return
	}
	fmt.Fprintf(t, "\n")
	if r.Operations == 0 {
		fmt.Fprintf(t, "nothing was measured\n")
	}
	if r.WrongValues > 0 {
		fmt.Fprintf(t, "%d values were wrong for their keys\n", r.WrongValues)
	}
	if r.Unsent > 0 {
		fmt.Fprintf(t, "%d requests were due and never sent: the server did not keep up with the rate\n", r.Unsent)
	}
	if r.Errors > 0 {
		fmt.Fprintf(t, "%d errors:\n", r.Errors)
	}
	for _, text := range sortByCount(r.ErrorsByText) {
		fmt.Fprintf(t, "%d\t%s\n", r.ErrorsByText[text], text)
	}
}

func (r *Report) describeWorkload() string {
	size := strconv.Itoa(r.MinValueLen)
	if r.MaxValueLen != r.MinValueLen {
		size += "-" + strconv.Itoa(r.MaxValueLen)
	}
	loop := "as fast as replies come (closed loop)"
	if r.Rate > 0 {
		loop = fmt.Sprintf("%s requests per second (open loop)", formatThousands(r.Rate))
	}
	verified := ""
	if r.Verified {
		verified = ", values verified"
	}
	return fmt.Sprintf("%s, %s protocol: %d connections, %d pipelined, %s\n%d keys (%s), %s bytes, %g %% reads%s; latency counts from %s",
		strings.Join(r.Endpoints, " "), r.Protocol, r.Connections, r.Pipeline, loop, r.Keys, r.Distribution, size,
		r.ReadPercent, verified, r.LatencyFrom)
}

func sortByCount(m map[string]int64) []string {
	return slices.SortedFunc(maps.Keys(m), func(a, b string) int {
		return cmp.Or(cmp.Compare(m[b], m[a]), strings.Compare(a, b))
	})
}

func formatThousands(v float64) string {
	s := strconv.FormatFloat(v, 'f', 0, 64)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// alignColumns aligns the tab-separated columns of text.
func alignColumns(text string) string {
	var aligned strings.Builder
	table := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	_, _ = io.WriteString(table, text) // Writes to memory cannot fail
	_ = table.Flush()
	return aligned.String()
}
