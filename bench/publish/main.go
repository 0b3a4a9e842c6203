// Publish measures the checkout, and rewrites the results and charts of docs/BENCHMARKS.md. It needs
// Linux, root and an idle machine.
//
// The page defines the benchmarks, so its commands are the ones that produced its figures. A section
// is an sh block followed by two markers, the first with a name and an estimated duration:
//
//	<!-- results scaling 4m -->
//	<!-- end of results -->
//
// Publish runs the block in the repository's root, and puts its output between the markers. The
// output must contain a Markdown table. In the block, /tmp/unkai stands for the measured binary, and
// /tmp/unkai-SUFFIX for the last release. A section that fails keeps its results and charts, and the
// run continues.
package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func main() { harness.Main("publish", new(publisher)) }

var lastReleasePath = regexp.MustCompile(`/tmp/unkai-[\w.]+`)

type publisher struct {
	page     string
	sections []section
	listOnly bool
	oldPath  string
	newPath  string
	version  string
}

func (p *publisher) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "", "comma-separated sections to measure; by default all")
	f.BoolVar(&p.listOnly, "list", false, "list the sections and their estimated durations, and exit")
	f.StringVar(&p.page, "page", "../docs/BENCHMARKS.md", "page to run and rewrite; charts go to the directory images beside it")
	f.StringVar(&p.oldPath, "old", "", "path of the last release's binary; by default it is built")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.Lookup("fsync-delay").Value.String() != "0s" || f.Lookup("json").Value.String() != "false" {
		return errors.New("--fsync-delay and --json apply only to individual benchmarks")
	}
	if _, p.sections, err = readPage(p.page); err != nil || *only == "" {
		return err
	}
	p.sections, err = harness.Select(*only, p.sections)
	return err
}

// Print lists the sections.
func (p *publisher) Print(out *harness.Markdown) {
	out.Table("Section | Estimated duration")
	for _, s := range p.sections {
		out.Row("%s | %v", s, s.estimate)
	}
	out.Row("Total | %v", sumEstimates(p.sections))
}

func (p *publisher) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	if p.listOnly {
		return p, nil
	}
	if err := p.prepareBinaries(ctx, env); err != nil {
		return nil, err
	}
	return nil, p.publishSections(ctx, env.Dir)
}

func (p *publisher) prepareBinaries(ctx context.Context, env *harness.Env) error {
	c := system.Config{Kind: system.Unkai}
	if err := env.Locate(ctx, &c); err != nil {
		return err
	}
	info, err := buildinfo.ReadFile(c.Path)
	if err != nil {
		return err
	}
	p.newPath = c.Path
	p.version = c.Version(ctx)
	if !slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-pgo" }) {
		p.version += " (without profile-guided optimization)"
	}
	if p.oldPath != "" {
		p.oldPath, err = filepath.Abs(p.oldPath)
	} else if slices.ContainsFunc(p.sections, func(s section) bool { return lastReleasePath.MatchString(s.command) }) {
		p.oldPath, err = harness.BuildLastRelease(ctx, env.Dir)
	}
	return err
}

func (p *publisher) publishSections(ctx context.Context, dir string) error {
	var unfinished []string
	for i, s := range p.sections {
		if ctx.Err() != nil {
			unfinished = append(unfinished, s.name)
			continue
		}
		log.Printf("section %d of %d: %s; about %v left in total", i+1, len(p.sections), s, sumEstimates(p.sections[i:]))
		start := time.Now()
		if err := p.publishSection(ctx, s, dir); err != nil {
			log.Printf("section %s failed: %v", s, err)
			unfinished = append(unfinished, s.name)
			continue
		}
		log.Printf("section %s took %v; its estimate is %v", s, time.Since(start).Round(time.Second), s.estimate)
	}
	if len(unfinished) > 0 {
		return fmt.Errorf("some sections keep their old results; repeat them with --only %s", strings.Join(unfinished, ","))
	}
	log.Printf("updated %s; check its text and the figures in README.md", p.page)
	return nil
}

func sumEstimates(sections []section) (total time.Duration) {
	for _, s := range sections {
		total += s.estimate
	}
	return total
}

func (p *publisher) publishSection(ctx context.Context, s section, dir string) error {
	cpu, err := harness.DescribeCPU()
	if err != nil {
		return err
	}
	fsync, err := harness.MeasureFsync(dir)
	if err != nil {
		return fmt.Errorf("measure the fsync time: %w", err)
	}
	charts, err := os.MkdirTemp(dir, "charts-")
	if err != nil {
		return err
	}
	out, err := p.newCommand(ctx, s, dir, charts).Output()
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	results, ok := extractResults(string(out))
	if !ok {
		return fmt.Errorf("the command printed no Markdown table\n%s", out)
	}
	if err := copyCharts(charts, filepath.Join(filepath.Dir(p.page), "images")); err != nil {
		return err
	}
	return replaceResults(p.page, s.name, fmt.Sprintf("Measured with %s on %s. An fsync took %.2f ms.\n\n%s",
		p.version, cpu, fsync.Seconds()*1000, results))
}

// newCommand returns the command of s, which keeps its data in dir and writes its charts to charts.
func (p *publisher) newCommand(ctx context.Context, s section, dir, charts string) *exec.Cmd {
	script := lastReleasePath.ReplaceAllLiteralString(s.command, `"$PUBLISH_OLD"`)
	script = strings.NewReplacer("/tmp/unkai", `"$PUBLISH_NEW"`, "../docs/images", `"$PUBLISH_CHARTS"`).Replace(script)
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script, s.name)
	cmd.Dir = ".."
	// Unlike positional parameters, environment variables also reach a nested shell.
	cmd.Env = append(cmd.Environ(), "TMPDIR="+dir, "PUBLISH_NEW="+p.newPath, "PUBLISH_OLD="+p.oldPath, "PUBLISH_CHARTS="+charts)
	cmd.Stderr = os.Stderr
	// Neither bash nor go run forwards a signal, and the benchmark needs one to stop its servers.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	return cmd
}

func copyCharts(from, to string) error {
	files, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return err
	}
	for _, file := range files {
		data, err := os.ReadFile(filepath.Join(from, file.Name()))
		if err != nil {
			return err
		}
		if err := writePublicFile(filepath.Join(to, file.Name()), data); err != nil {
			return err
		}
	}
	return nil
}
