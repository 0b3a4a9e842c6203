package workloadcmd

import (
	"context"
	"fmt"

	"unkai/internal/cli/command"
	"unkai/internal/tools/verify"
)

// lockSummary is the JSON output of 'unkai verify --locks'.
type lockSummary struct {
	verify.Counts
	Passed    bool   `json:"passed"`
	Violation string `json:"violation,omitempty"`
}

// verifyLocks checks that no update is lost when clients increment one key under a lock on another. Locks need
// strong keys.
func verifyLocks(ctx context.Context, app *command.App, cfg verify.Config, asJSON bool) error {
	ctx, release := prepareVerify(ctx, app, &cfg, asJSON)
	defer release()
	r, err := verify.RunLocks(ctx, cfg)
	finishVerify(app, r.CleanupErr)
	if err != nil {
		return err
	}
	out := lockSummary{Counts: r.Counts, Passed: r.Violation == nil}
	text := fmt.Sprintf("%d updates completed, %d not applied, %d in doubt\n", r.Completed, r.NotApplied, r.InDoubt)
	if out.Passed {
		return app.PrintResult(asJSON, out, text+"passed: each holder of the lock read the previous holder's write\n")
	}
	out.Violation = r.Violation.Error()
	if err := app.PrintResult(asJSON, out, text); err != nil {
		return err
	}
	return fmt.Errorf("an update was LOST: %w. Locks need strong keys",
		r.Violation)
}
