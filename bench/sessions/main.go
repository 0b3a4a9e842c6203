// Sessions measures the load of a web application that reads a session and extends its TTL on each
// request, and its locks and rate limiters. It compares one Unkai node with memcached and Kvrocks, and
// three nodes with Valkey. It runs only on Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

func main() { harness.Main("sessions", new(benchmark)) }

var allSystems = []system.Config{
	{Name: "unkai", Kind: system.Unkai},
	{Name: "memcached", Kind: system.Memcached},
	{Name: "kvrocks", Kind: system.Kvrocks},
	{Name: "unkai3", Kind: system.Unkai, Nodes: 3},
	{Name: "unkai3-redis", Kind: system.UnkaiRedis, Nodes: 3},
	{Name: "valkey", Kind: system.Valkey, Nodes: 3},
}

// descriptions holds each system's label, and the Unkai setup that is compared with it.
var descriptions = map[string]struct{ label, subject string }{
	"unkai":        {"Unkai, 1 node", ""},
	"memcached":    {"memcached, not durable", "unkai"},
	"kvrocks":      {"Kvrocks", "unkai"},
	"unkai3":       {"Unkai, memcached port", "unkai3-redis"},
	"unkai3-redis": {"Unkai", ""},
	"baseline":     {"Baseline", "unkai3-redis"},
	"valkey":       {"Valkey", "unkai3-redis"},
}

// benchmark holds the flags, and later the results.
type benchmark struct {
	harness.Conditions
	harness.Schedule
	Sessions  int
	Gigabytes float64
	Versions  []string
	Loads     []loadResults

	systems []system.Config
	loads   []webLoad
	chart   string
}

type loadResults struct {
	Name    string
	Systems []string
	Results harness.Results
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "unkai,memcached,kvrocks,unkai3,unkai3-redis,valkey", "comma-separated systems to measure")
	loads := f.String("loads", "gat,touch,lock,limit", fmt.Sprint("comma-separated loads, from ", allLoads))
	baseline := f.String("baseline", "", "also measure the Redis port of this Unkai binary")
	f.IntVar(&b.Sessions, "sessions", 20_000, "number of sessions in memory; 0 skips this part")
	f.Float64Var(&b.Gigabytes, "gb", 3, "gigabytes of sessions beyond memory; 0 skips this part")
	f.IntVar(&b.Conns, "connections", 64, "number of concurrent clients")
	f.StringVar(&b.chart, "chart", "", "write a chart to this SVG file")
	if err := b.Schedule.ParseFlags(f, args); err != nil {
		return err
	}
	if b.Conns < 1 || b.Sessions < 0 || b.Gigabytes < 0 || b.Sessions+b.sessionsOnDisk() == 0 {
		return errors.New("expected at least 1 connection and 1 session")
	}
	if b.loads, err = harness.Select(*loads, allLoads); err != nil {
		return err
	}
	b.systems, err = harness.Select(*only, allSystems)
	if *baseline != "" {
		b.systems = append(b.systems, system.Config{Name: "baseline", Kind: system.UnkaiRedis, Nodes: 3, Path: *baseline})
	}
	return err
}

func (b *benchmark) sessionsOnDisk() int { return load.SessionsIn(b.Gigabytes) }

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	b.Conditions = env.Conditions
	var diskStores []system.Config // memcached and Valkey keep all data in memory
	copies := 0
	for _, c := range b.systems {
		if err := env.Locate(ctx, &c); err != nil {
			return nil, err
		}
		if version := c.Version(ctx); !slices.Contains(b.Versions, version) {
			b.Versions = append(b.Versions, version)
		}
		if c.Kind.IsUnkai() || c.Kind == system.Kvrocks {
			diskStores = append(diskStores, c)
			copies += max(c.Nodes, 1)
		}
	}
	if err := env.CheckSpace(b.Gigabytes * float64(copies)); err != nil {
		return nil, err
	}
	if err := b.measureSessions(ctx, env, "", b.systems, b.Sessions, nil); err != nil {
		return nil, err
	}
	n := b.sessionsOnDisk()
	if err := b.measureSessions(ctx, env, " beyond memory", diskStores, n, load.Sessions(n, load.Get)); err != nil {
		return nil, err
	}
	return b, b.buildChart().Save(b.chart)
}

// measureSessions fills the systems with n sessions, and measures the loads. It appends suffix to
// their names. If cold is not nil, the harness drops the server's files from the page cache and runs cold before
// each measurement. That loads the store's indexes but few values. The load then reads values from the disk, however
// much memory the machine has.
func (b *benchmark) measureSessions(ctx context.Context, env *harness.Env, suffix string, systems []system.Config, n int, cold load.Workload) error {
	if n == 0 || len(systems) == 0 {
		return nil
	}
	if _, err := env.Start(ctx, systems...); err != nil {
		return err
	}
	if _, err := env.Fill(ctx, 0, n, load.WebSession); err != nil {
		return err
	}
	var names []string
	for _, c := range systems {
		names = append(names, c.Name)
	}
	// Each load finishes its rounds before the next starts, because the removal of its keys outlasts a round.
	for _, l := range b.loads {
		name := l.title + suffix
		results, err := env.Compare(ctx, b.Schedule, harness.Load{Name: name, Workload: l.newWorkload(n), Cold: cold, WarmUp: l.warmUp})
		if err != nil {
			return err
		}
		b.Loads = append(b.Loads, loadResults{name, names, results[0]})
	}
	return env.StopServers()
}

func (b *benchmark) buildChart() harness.Chart {
	chart := harness.Chart{Title: "Requests per second"}
	for _, l := range b.Loads {
		panel := harness.Panel{Title: l.Name}
		for _, name := range l.Systems {
			d := descriptions[name]
			panel.Bars = append(panel.Bars, harness.Bar{Label: d.label, Rounds: l.Results.Rates(name), Highlight: d.subject == ""})
		}
		chart.Panels = append(chart.Panels, panel)
	}
	return chart
}

func (b *benchmark) Print(out *harness.Markdown) {
	out.Text("Medians of %d rounds of %v, with %s.", b.Rounds, b.Duration, strings.Join(b.Versions, ", "))
	out.Table("Load | System | " + harness.MedianColumns + " | Unkai's throughput relative to it")
	for _, l := range b.Loads {
		title := l.Name
		for _, name := range l.Systems {
			d, relative := descriptions[name], ""
			if subject := l.Results.Rates(d.subject); subject != nil {
				relative = harness.FormatRatio(subject, l.Results.Rates(name))
			}
			out.Row("%s | %s | %s | %s", title, d.label, l.Results.FormatMedians(name), relative)
			title = ""
		}
	}
}
