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

// settleTime is how long nodes may take to agree when all is over.
const settleTime = 30 * time.Second

// verifiedNamespace is the JSON of a verification of always writable keys.
type verifiedNamespace struct {
	verify.Counts
	Namespace string   `json:"namespace"`
	Kept      bool     `json:"kept"`
	Apart     []string `json:"apart"`  // nodes that do not answer like most, and how
	Broken    []string `json:"broken"` // promises; judged if no node is apart
	Seed      uint64   `json:"seed"`
}

func (o *outside) verifyNamespace(ctx context.Context, cfg verify.Config, prefix string, asJSON bool) error {
	for i, address := range cfg.HTTPAddrs {
		if err := o.alwaysWritable(ctx, address, prefix); err != nil {
			return err
		}
		cfg.HTTPAddrs[i] = strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/") // as browsers show it
	}
	cfg.Prefix, cfg.ConvergenceTimeout = prefix, settleTime
	ctx, release := o.verifying(ctx, &cfg, asJSON)
	defer release()
	k, err := verify.RunEventual(ctx, cfg)
	if cfg.OnProgress != nil {
		o.complain("\n")
	}
	if k.CleanupErr != nil {
		o.hint("%v", k.CleanupErr)
	}
	if err != nil {
		return err
	}
	wrong := slices.Concat(k.Diverged, k.Violations)
	if asJSON {
		err = o.printJSON(verifiedNamespace{k.Counts, prefix, len(wrong) == 0, append([]string{}, k.Diverged...), append([]string{}, k.Violations...), cfg.Seed})
	} else {
		err = o.print("%s\n", fold(fmt.Sprintf("%d operations completed, %d not applied, %d in doubt (seed %d)", k.Completed, k.NotApplied, k.InDoubt, cfg.Seed), "  "))
	}
	switch {
	case err != nil:
		return err
	case len(k.Diverged) > 0:
		return fmt.Errorf("the nodes did not converge within %v, so the other checks were skipped:\n%s", settleTime, strings.Join(wrong, "\n"))
	case len(k.Violations) > 0:
		return fmt.Errorf("guarantees VIOLATED:\n%s", strings.Join(wrong, "\n"))
	case asJSON:
		return nil
	}
	return o.print("passed: no write was lost, no deleted value reappeared, all nodes converged\n")
}

// alwaysWritable refuses a prefix whose keys are strong.
func (o *outside) alwaysWritable(ctx context.Context, address, prefix string) error {
	var all api.NamespaceList
	if _, err := o.within(ctx, address, namespacesPage, &all); err != nil {
		return err
	}
	regime := ""
	for _, ns := range all.Namespaces { // of those that fit, the longest is the last
		if strings.HasPrefix(prefix, ns.Prefix) {
			regime = ns.Mode
		}
	}
	if regime == string(topology.Eventual) {
		return nil
	}
	name, which := printable(prefix), "keys that start with "+printable(prefix)
	if prefix == "" {
		name, which = "\"\"", "keys without a namespace"
	}
	return usageError{errors.New("namespace: " + which + " are strong; check them without --namespace\nTo make them always writable, run 'unkai namespace set " + name + " --r 1 --w 1'")}
}
