package workloadcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/topology"
	"unkai/internal/tools/verify"
)

// convergenceTimeout is how long nodes may take to converge after the run. It leaves time for hinted handoff
// and repair. The check fails if the nodes still differ then.
const convergenceTimeout = 30 * time.Second

// namespaceVerifySummary is the JSON output of a check of always-writable keys.
type namespaceVerifySummary struct {
	verify.Counts
	Namespace  string   `json:"namespace"`
	Passed     bool     `json:"kept"`
	Diverged   []string `json:"apart"`  // How nodes differ from the majority
	Violations []string `json:"broken"` // Checked only if no node diverged
	Seed       uint64   `json:"seed"`
}

// verifyNamespace implements 'unkai verify --namespace', which checks always-writable keys. Those keys are
// eventually consistent, so the linearizability check for strong keys does not apply.
func verifyNamespace(
	ctx context.Context, app *command.App, opts *command.Options, cfg verify.Config, prefix string,
) error {
	for i, address := range cfg.HTTPAddrs {
		client := opts.Client.At(address)
		if err := checkAlwaysWritable(ctx, client, prefix); err != nil {
			return err
		}
		cfg.HTTPAddrs[i] = client.HostPort()
	}
	cfg.Prefix, cfg.ConvergenceTimeout = prefix, convergenceTimeout
	ctx, release := prepareVerify(ctx, app, &cfg, opts.JSON)
	defer release()
	result, err := verify.RunEventual(ctx, cfg)
	finishVerify(app, result.CleanupErr)
	if err != nil {
		return err
	}
	problems := slices.Concat(result.Diverged, result.Violations)
	summary := namespaceVerifySummary{
		Counts:     result.Counts,
		Namespace:  prefix,
		Passed:     len(problems) == 0,
		Diverged:   append([]string{}, result.Diverged...), // Not nil, so that the JSON has a list
		Violations: append([]string{}, result.Violations...),
		Seed:       cfg.Seed,
	}
	counts := fmt.Sprintf("%d operations completed, %d not applied, %d in doubt (seed %d)",
		result.Completed, result.NotApplied, result.InDoubt, cfg.Seed)
	text := render.Wrap(counts, "  ")
	err = app.PrintResult(opts.JSON, summary, text+"\n")
	switch {
	case err != nil:
		return err
	case len(result.Diverged) > 0:
		return fmt.Errorf("the nodes did not converge within %v, so the other checks were skipped:\n%s",
			convergenceTimeout, strings.Join(problems, "\n"))
	case len(result.Violations) > 0:
		return fmt.Errorf("guarantees VIOLATED:\n%s", strings.Join(problems, "\n"))
	case opts.JSON:
		return nil
	}
	return app.Printf("passed: no write was lost, no deleted value reappeared, all nodes converged\n")
}

// checkAlwaysWritable returns a usage error if the keys with prefix are strong.
func checkAlwaysWritable(ctx context.Context, client adminclient.Client, prefix string) error {
	all, _, err := adminclient.Namespaces.Get(ctx, client)
	if err != nil {
		return err
	}
	mode := ""
	for _, ns := range all.Namespaces { // Sorted, so the longest match comes last
		if strings.HasPrefix(prefix, ns.Prefix) {
			mode = ns.Mode
		}
	}
	if mode == string(topology.Eventual) {
		return nil
	}
	name, which := humanize.Printable(prefix), "keys that start with "+humanize.Printable(prefix)
	if prefix == "" {
		name, which = "\"\"", "keys without a namespace"
	}
	return command.UsageError(
		errors.New("namespace: " + which + " are strong; check them without --namespace\nTo make them always writable, run 'unkai namespace set " + name + " --r 1 --w 1'"),
	)
}
