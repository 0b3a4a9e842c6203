// Release compares the checkout with the last release, so that a loss of speed becomes visible. It
// builds both as the packages are built, unless --unkai and --old give their binaries. It runs only
// on Linux, and the group "scaling" needs root.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

func main() { harness.Main("release", new(benchmark)) }

// benchmark holds the flags, and later the results.
type benchmark struct {
	harness.Conditions
	harness.Schedule
	Old, New  string // Versions
	Keys      int
	Gigabytes float64
	Rows      []row

	oldPath string
	groups  []group
	env     *harness.Env
	servers []*system.Server // Of the current group
}

// row is one metric of both builds in each round.
type row struct {
	Name     string
	Old, New sample.Values
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "single,cluster,web1,web3,touch,pipelines1,pipelines3,counters1,counters3,"+
		"fairness,etcd,device,overwrite,scaling,idle",
		"comma-separated groups of rows to measure")
	f.StringVar(&b.oldPath, "old", "", "path of the binary to compare with; by default the last release is built")
	f.IntVar(&b.Keys, "keys", 100_000, "number of keys in memory; web uses a fifth, touch and etcd a twentieth")
	f.Float64Var(&b.Gigabytes, "gb", 2, "gigabytes of values for device and overwrite")
	if err := b.Schedule.ParseFlags(f, args); err != nil {
		return err
	}
	if b.Keys < 20 || b.Gigabytes < 0.001 {
		return errors.New("expected at least 20 keys and 0.001 GB")
	}
	b.groups, err = harness.Select(*only, allGroups)
	return err
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (_ harness.Report, err error) {
	b.env, b.Conditions = env, env.Conditions
	for _, g := range b.groups { // Report a missing program before the long builds
		if g.peer != nil {
			if err := env.Locate(ctx, &system.Config{Kind: g.peer}); err != nil {
				return nil, fmt.Errorf("%s: %w", g, err)
			}
		}
	}
	if b.oldPath == "" {
		if b.oldPath, err = harness.BuildLastRelease(ctx, env.Dir); err != nil {
			return nil, fmt.Errorf("build the last release, or pass --old: %w", err)
		}
	}
	for _, g := range b.groups {
		if err := errors.Join(b.measureGroup(ctx, g), env.StopServers()); err != nil {
			return b, fmt.Errorf("%s: %w", g, err)
		}
	}
	return b, nil
}

// measureGroup starts the servers of a group, and adds its rows.
// A group is a set of rows that share their servers. Its peer, if any, is another system, such as etcd.
func (b *benchmark) measureGroup(ctx context.Context, g group) error {
	var configs []system.Config
	for _, c := range g.clusters {
		c.Kind = cmp.Or(c.Kind, system.Unkai)
		old := c
		old.Name, old.Path = "old"+c.Name, b.oldPath
		c.Name = "new" + c.Name
		configs = append(configs, old, c)
	}
	if g.peer != nil {
		configs = append(configs, system.Config{Name: "peer", Kind: g.peer, Nodes: g.clusters[0].Nodes})
	}
	servers, err := b.env.Start(ctx, configs...)
	if err != nil {
		return err
	}
	b.Old, b.New = servers[0].Version(ctx), servers[1].Version(ctx)
	b.Conns, b.servers = g.conns, servers
	return g.measure(b, ctx)
}

// addRow adds a metric of the builds "old" and "new".
func (b *benchmark) addRow(name string, metric func(build string) sample.Values) {
	b.Rows = append(b.Rows, row{name, metric("old"), metric("new")})
}

func (b *benchmark) Print(out *harness.Markdown) {
	out.Text("Old: %s. New: %s. Medians of %d rounds of %v.", b.Old, b.New, b.Rounds, b.Duration)
	out.Table("Measurement | Old | New | New relative to old")
	for _, r := range b.Rows {
		out.Row("%s | %s | %s | %s", r.Name, harness.FormatNumber(r.Old.Median()), harness.FormatNumber(r.New.Median()), harness.FormatRatio(r.New, r.Old))
	}
}
