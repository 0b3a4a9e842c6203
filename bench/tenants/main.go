// Tenants runs a quiet tenant beside each kind of noisy one. It reports the quiet tenant's errors and p99 latency
// with the checkout and with the last release. It fails if the checkout gives the quiet tenant an error.
//
//	go run ./tenants --unkai /tmp/unkai
//
// It runs only on Linux. The last release needs about 4 GB of memory for the unread replies.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"regexp"
	"slices"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func main() { harness.Main("tenants", new(benchmark)) }

// The names of the builds.
const (
	newBuild = "new"
	oldBuild = "old"
)

// benchmark holds the flags, and later the results.
type benchmark struct {
	harness.Conditions
	Duration time.Duration
	Versions map[string]string // By build
	Rows     []row

	scenarios []scenario
	oldPath   string
	skipOld   bool
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) error {
	only := f.String("only", "", "run only the noisy tenants whose names match this regular expression")
	f.StringVar(&b.oldPath, "old", "", "path of the binary to compare with; by default the last release is built")
	f.BoolVar(&b.skipOld, "skip-old", false, "measure only the binary under test")
	f.DurationVar(&b.Duration, "duration", 4*time.Second, "how long the quiet tenant runs beside each noisy one")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.Duration < time.Second {
		return errors.New("--duration must be at least 1s")
	}
	pattern, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("invalid --only: %w", err)
	}
	b.scenarios = slices.DeleteFunc(listScenarios(), func(s scenario) bool { return !pattern.MatchString(s.name) })
	if len(b.scenarios) == 0 {
		return fmt.Errorf("no noisy tenant matches %q", *only)
	}
	return nil
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (_ harness.Report, err error) {
	b.Conditions, b.Versions = env.Conditions, map[string]string{}
	if !b.skipOld && b.oldPath == "" {
		if b.oldPath, err = harness.BuildLastRelease(ctx, env.Dir); err != nil {
			return nil, fmt.Errorf("build the last release, or pass --old: %w", err)
		}
	}
	builds := []system.Config{{Name: newBuild}}
	if !b.skipOld {
		builds = append(builds, system.Config{Name: oldBuild, Path: b.oldPath})
	}
	for _, s := range b.scenarios {
		for _, build := range builds {
			log.Printf("%s, %s build", s.name, build)
			if err := errors.Join(b.measureBuild(ctx, env, s, build), env.StopServers()); err != nil {
				return b, fmt.Errorf("%s, %s build: %w", s.name, build, err)
			}
		}
	}
	return b, checkRows(b.Rows)
}

// measureBuild runs a scenario on a new cluster, and adds its row.
func (b *benchmark) measureBuild(ctx context.Context, env *harness.Env, s scenario, build system.Config) error {
	build.Kind, build.Nodes, build.Args = system.UnkaiAllPorts, s.nodes, s.flags
	build.Timeout = requestTimeout // The nodes then keep their default request timeout
	servers, err := env.Start(ctx, build)
	if err != nil {
		return err
	}
	b.Versions[build.Name] = servers[0].Version(ctx)
	r, err := s.run(ctx, servers[0], b.Duration)
	if err == nil {
		b.Rows = append(b.Rows, r)
	}
	return err
}
