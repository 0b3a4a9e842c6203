// Scaling measures how throughput grows as nodes are added. Each node gets the same CPU quota in a
// cgroup of its own, so that one machine can stand in for many. It needs Linux and root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func main() { harness.Main("scaling", new(benchmark)) }

// benchmark holds the flags, and later the results.
type benchmark struct {
	harness.Conditions
	harness.Schedule
	Sizes   []int
	Cores   float64
	Keys    int
	Gateway bool
	Loads   []loadResults

	chart string
}

type loadResults struct {
	Name    string
	Results harness.Results
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) error {
	sizes := f.String("nodes", "3,6,12", "comma-separated cluster sizes; the first is the baseline")
	f.Float64Var(&b.Cores, "cores", 0.1, "CPU quota of each node")
	f.IntVar(&b.Keys, "keys", 100_000, "number of keys")
	f.BoolVar(&b.Gateway, "gateway", false, "connect the clients to a gateway that has no CPU quota")
	f.StringVar(&b.chart, "chart", "", "write a chart to this SVG file")
	if err := b.Schedule.ParseFlags(f, args); err != nil {
		return err
	}
	for text := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 1 || slices.Contains(b.Sizes, size) {
			return fmt.Errorf("--nodes: invalid or repeated size %q", text)
		}
		b.Sizes = append(b.Sizes, size)
	}
	if b.Keys < 1 || b.Cores < 0.01 {
		return errors.New("expected at least 1 key and 0.01 cores")
	}
	if needed := b.Cores * float64(slices.Max(b.Sizes)); needed >= float64(runtime.NumCPU()) {
		return fmt.Errorf("the quotas add up to %.1f cores, which leaves none for the clients: lower --cores", needed)
	}
	return nil
}

func clusterName(size int) string { return fmt.Sprint(size, " nodes") }

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	b.Conditions = env.Conditions
	kind := system.Unkai
	if b.Gateway {
		kind = system.UnkaiGateway
	}
	for _, size := range b.Sizes {
		cluster := system.Config{Name: clusterName(size), Kind: kind, Nodes: size, Cores: b.Cores}
		if _, err := env.Start(ctx, cluster); err != nil {
			return nil, err
		}
	}
	loads, results, err := env.MeasureScaling(ctx, b.Schedule, b.Keys, !b.Gateway /* goClient */)
	if err != nil {
		return nil, err
	}
	chart := harness.Chart{Title: fmt.Sprintf("Requests per second, with %g cores for each node", b.Cores)}
	for i, l := range loads {
		b.Loads = append(b.Loads, loadResults{l.Name, results[i]})
		panel := harness.Panel{Title: l.Name}
		for _, size := range b.Sizes {
			panel.Bars = append(panel.Bars, harness.Bar{Label: clusterName(size), Rounds: results[i].Rates(clusterName(size)), Highlight: true})
		}
		chart.Panels = append(chart.Panels, panel)
	}
	return b, chart.Save(b.chart)
}

func (b *benchmark) Print(out *harness.Markdown) {
	baseline := clusterName(b.Sizes[0])
	out.Text("Medians of %d rounds of %v.", b.Rounds, b.Duration)
	columns := harness.MedianColumns
	if b.Gateway {
		columns += " | Nodes' part (µs)"
	}
	out.Table("Load | Nodes | " + columns + " | Quota used (%) | Throughput relative to " + baseline)
	for _, l := range b.Loads {
		title := l.Name
		for _, size := range b.Sizes {
			name, relative := clusterName(size), ""
			if name != baseline {
				relative = harness.FormatRatio(l.Results.Rates(name), l.Results.Rates(baseline))
			}
			nodeCPU := aggregate.Collect(l.Results[name], system.Result.NodeCPUMicros).Median()
			cores := l.Results.Rates(name).Median() * nodeCPU / 1e6
			medians := l.Results.FormatMedians(name)
			if b.Gateway {
				medians += " | " + harness.FormatNumber(nodeCPU)
			}
			out.Row("%s | %d | %s | %.0f | %s", title, size, medians, 100*cores/b.Cores/float64(size), relative)
			title = ""
		}
	}
}
