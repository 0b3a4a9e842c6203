package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/verify"
)

// convergenceTimeout is how long nodes may take to converge after the run.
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

func (o *app) verifyNamespace(ctx context.Context, cfg verify.Config, prefix string, asJSON bool) error {
	for i, address := range cfg.HTTPAddrs {
		if err := o.checkAlwaysWritable(ctx, address, prefix); err != nil {
			return err
		}
		cfg.HTTPAddrs[i] = strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/") // Accept a URL copied from a browser
	}
	cfg.Prefix, cfg.ConvergenceTimeout = prefix, convergenceTimeout
	ctx, release := o.prepareVerify(ctx, &cfg, asJSON)
	defer release()
	result, err := verify.RunEventual(ctx, cfg)
	if cfg.OnProgress != nil {
		o.printErr("\n")
	}
	if result.CleanupErr != nil {
		o.printNote("%v", result.CleanupErr)
	}
	if err != nil {
		return err
	}
	problems := slices.Concat(result.Diverged, result.Violations)
	if asJSON {
		err = o.printJSON(namespaceVerifySummary{result.Counts, prefix, len(problems) == 0, append([]string{}, result.Diverged...), append([]string{}, result.Violations...), cfg.Seed})
	} else {
		err = o.printf("%s\n", Wrap(fmt.Sprintf("%d operations completed, %d not applied, %d in doubt (seed %d)", result.Completed, result.NotApplied, result.InDoubt, cfg.Seed), "  "))
	}
	switch {
	case err != nil:
		return err
	case len(result.Diverged) > 0:
		return fmt.Errorf("the nodes did not converge within %v, so the other checks were skipped:\n%s", convergenceTimeout, strings.Join(problems, "\n"))
	case len(result.Violations) > 0:
		return fmt.Errorf("guarantees VIOLATED:\n%s", strings.Join(problems, "\n"))
	case asJSON:
		return nil
	}
	return o.printf("passed: no write was lost, no deleted value reappeared, all nodes converged\n")
}

// checkAlwaysWritable returns a usage error if the keys with prefix are strong.
func (o *app) checkAlwaysWritable(ctx context.Context, address, prefix string) error {
	var all api.NamespaceList
	if _, err := o.within(ctx, address, namespacesPath, &all); err != nil {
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
	name, which := Printable(prefix), "keys that start with "+Printable(prefix)
	if prefix == "" {
		name, which = "\"\"", "keys without a namespace"
	}
	return usageError{errors.New("namespace: " + which + " are strong; check them without --namespace\nTo make them always writable, run 'unkai namespace set " + name + " --r 1 --w 1'")}
}
