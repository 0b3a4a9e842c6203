package cli

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"

	"unkai"
	"unkai/internal/backup"
	"unkai/internal/tools/migrate/records"
)

// newExportCommand reads the keys as a backup does, in parts that each cover one range of hashes.
// export_file.go adds --output, and export_offline.go adds --data.
func newExportCommand(app *app) *cobra.Command {
	return newAdminCommand(app, 0 /* timeout */, &cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Export keys as JSON Lines",
		Long: `Print all keys, or those that start with PREFIX, as JSON Lines. The command
'unkai import json' reads this format. The export is not a snapshot: each key
has a value that it held at some time during the export.

The command requires the backup or operate permission. If buckets are
unavailable, it prints the keys of all others, names the rest and exits with
code 1.`,
		Example: `  unkai export --output keys.jsonl
  unkai export cart: | jq -r .key`,
		Args: cobra.MaximumNArgs(1),
	}, func(ctx context.Context, opts *clientOptions, args []string) error {
		ctx, interrupted, release := app.withSignals(ctx)
		defer release()
		from, err := newBackupSource(ctx, opts.client, 0 /* throttle */)
		if err != nil {
			return err
		}
		var prefix []byte
		if len(args) > 0 {
			prefix = []byte(args[0])
		}
		err = from.WriteParts(ctx, app.out, func(ctx context.Context, part int, w io.Writer) error {
			return from.FetchPart(ctx, backup.Request{Part: part, Prefix: prefix}, &exportWriter{
				w:    w,
				gaps: &from.Gaps,
			})
		})
		if ctx.Err() != nil {
			return interrupted("interrupted: the export is incomplete")
		}
		return errors.Join(err, checkGaps("export", from))
	})
}

// exportWriter receives the parts of a backup, and writes their keys as JSON Lines. It collects each [backup.Gap].
type exportWriter struct {
	w    io.Writer
	line []byte // Reused for each key
	gaps *backup.GapReport
}

func (e *exportWriter) WriteGap(g *backup.Gap) error {
	e.gaps.Add(g)
	return nil
}

func (e *exportWriter) WriteKey(k *unkai.Listed) error {
	e.line = records.AppendJSON(e.line[:0], &records.Record{Key: k.Key, Item: k.Item, Siblings: k.Siblings})
	_, err := e.w.Write(e.line)
	return err
}
