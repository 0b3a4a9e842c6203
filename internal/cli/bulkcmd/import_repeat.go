package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/tools/migrate/loader"
)

// maxListedKeys is the number of keys that a message names before it only counts the others.
const maxListedKeys = 10

// confirmRepeatedImport asks the operator before an import adds keys to a cluster that already has others of the
// same server. A key that an earlier import missed looks exactly like one that a client has deleted since.
func confirmRepeatedImport(ctx context.Context, app *command.App, from liveSource, cfg loader.Config) error {
	var absent, different humanize.KeySample
	var equalCount, unreadableCount int64
	cfg.DryRun = true
	cfg.OnOutcome = func(o loader.Outcome) {
		switch o.Kind {
		case loader.Absent:
			absent.Add(o.Key, maxListedKeys)
		case loader.Different:
			different.Add(o.Key, maxListedKeys)
		case loader.Equal:
			equalCount++
		case loader.Rejected:
			if o.Reason == loader.ReasonUnreadable {
				unreadableCount++
			}
		default:
		}
	}
	to, err := loader.New(ctx, cfg)
	if err != nil {
		return err
	}
	if to.IsEmpty() {
		return to.Close()
	}
	from.UseDestination(to)
	err = addRecords(app, from, to, new(ImportSummary), nil, func(elapsed time.Duration) string {
		return "comparing  " + formatImportProgress(from, to.Counts(), elapsed)
	})
	if err := errors.Join(err, to.Close()); err != nil {
		return err
	}
	mayRevive := absent.Count > 0 && equalCount+different.Count > 0
	if unreadableCount > 0 {
		app.PrintErr("%s\n", render.Wrap(fmt.Sprintf("Without the read permission, the import cannot check %s. "+
			"It adds those that are missing, also if a client has deleted them in Unkai.",
			humanize.Plural(unreadableCount, "key")), "  "))
	}
	if mayRevive {
		app.PrintErr("Unkai already has %s of this source.\n", humanize.Plural(equalCount+different.Count, "key"))
		if different.Count > 0 {
			app.PrintErr("The import keeps %d that differ:\n%s",
				different.Count, formatKeyList(different.Examples, different.Count, "  "))
		}
		app.PrintErr("It adds %d, also if a client has deleted them in Unkai:\n%s",
			absent.Count, formatKeyList(absent.Examples, absent.Count, "  "))
	}
	if mayRevive || unreadableCount > 0 {
		if err := confirmInterruptibly(ctx, app, "Add them?"); err != nil {
			return err
		}
	}
	return from.Rewind()
}

// confirmInterruptibly is app.Confirm for a command that catches signals.
func confirmInterruptibly(ctx context.Context, app *command.App, prompt string) error {
	_, err := callInterruptibly(ctx, func() (struct{}, error) { return struct{}{}, app.Confirm(prompt) })
	return err
}

// formatKeyList returns a line for each key, and one for the rest of the total.
func formatKeyList(keys []string, total int64, indent string) string {
	var b strings.Builder
	for _, key := range keys {
		b.WriteString(indent + humanize.Printable(key) + "\n")
	}
	if rest := total - int64(len(keys)); rest > 0 {
		fmt.Fprintf(&b, "%sand %d more\n", indent, rest)
	}
	return b.String()
}
