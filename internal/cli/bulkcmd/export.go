package bulkcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

// newExportCommand reads the keys as a backup does, in parts that each cover one range of hashes.
// export_file.go adds --output, and export_offline.go adds --data.
func newExportCommand(app *command.App, format *exportFormat) *cobra.Command {
	cmd := command.NewAdmin(app, 0 /* timeout */, &cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Export keys as JSON Lines or Redis commands",
		Long: `Print all keys, or those that start with PREFIX, as JSON Lines. The command
'unkai import json' reads this format. With --format redis, print commands for
'redis-cli --pipe' instead. Each key has a value that it held at some time
during the export.

The command requires the backup or operate permission. If buckets are
unavailable, it prints the keys of all others, names the rest and exits with
code 1.`,
		Example: `  unkai export --output keys.jsonl
  unkai export cart: | jq -r .key
  unkai export --format redis --output keys.redis`,
		Args: cobra.MatchAll(cobra.MaximumNArgs(1), rejectEmptyPrefix),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		ctx, interrupted, release := app.WithSignals(ctx)
		defer release()
		from, err := newBackupSource(ctx, opts.Client, 0 /* throttle */)
		if err != nil {
			return err
		}
		var prefix []byte
		if len(args) > 0 {
			prefix = []byte(args[0])
		}
		err = from.WriteParts(ctx, app.Out, func(ctx context.Context, part int, w io.Writer) error {
			return from.FetchPart(ctx, backup.Request{Part: part, Prefix: prefix}, &exportWriter{
				w:      w,
				format: format,
				gaps:   &from.Gaps,
			})
		})
		if ctx.Err() != nil {
			return interrupted("interrupted: the export is incomplete")
		}
		return errors.Join(err, checkGaps("export", from), format.checkLosses())
	})
	cmd.Flags().Var(format, "format", "json or redis")
	cmd.Flags().StringArrayVar(&format.excluded, "exclude", nil, "omit the keys with this `prefix`; repeatable")
	command.MarkCommandLineOnly(cmd.Flags(), "format", "exclude")
	return cmd
}

// rejectEmptyPrefix keeps an unset variable from selecting the keys of all tenants.
func rejectEmptyPrefix(_ *cobra.Command, args []string) error {
	if len(args) > 0 && args[0] == "" {
		return command.UsageErrorf("PREFIX is empty: to export all keys, omit it")
	}
	return nil
}

// exportFormat is the value of --format, with those of --exclude. It collects what that format cannot hold, from all
// parts of an export.
type exportFormat struct {
	isRedis  bool
	excluded []string

	mu     sync.Mutex
	losses map[string]*exportLoss // By what the keys lose
}

type exportLoss struct {
	keys    int
	example string
}

func (f *exportFormat) Type() string { return "format" }

func (f *exportFormat) String() string {
	if f.isRedis {
		return "redis"
	}
	return "json"
}

func (f *exportFormat) Set(name string) error {
	if name != "json" && name != "redis" {
		return errors.New("must be json or redis")
	}
	f.isRedis = name == "redis"
	return nil
}

func (f *exportFormat) addLoss(what string, key []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.losses == nil {
		f.losses = map[string]*exportLoss{}
	}
	if f.losses[what] == nil {
		f.losses[what] = &exportLoss{example: string(key)}
	}
	f.losses[what].keys++
}

func (f *exportFormat) checkLosses() (err error) {
	for _, what := range slices.Sorted(maps.Keys(f.losses)) {
		loss := f.losses[what]
		err = errors.Join(err, fmt.Errorf("the output has %s without %s, such as %.100q",
			humanize.Plural(loss.keys, "key"), what, loss.example))
	}
	if err != nil {
		return fmt.Errorf("%w\nif Redis's clients do not need those keys, omit them with --exclude PREFIX", err)
	}
	return nil
}

// exportWriter receives the parts of a backup, and writes their keys. It collects each [backup.Gap].
type exportWriter struct {
	w        io.Writer
	format   *exportFormat
	commands records.CommandEncoder
	line     []byte // Reused for each key
	gaps     *backup.GapReport
}

func (e *exportWriter) WriteGap(g *backup.Gap) error {
	e.gaps.Add(g)
	return nil
}

func (e *exportWriter) WriteKey(k *kv.Listed) error {
	isPrefix := func(prefix string) bool { return bytes.HasPrefix(k.Key, []byte(prefix)) }
	if slices.ContainsFunc(e.format.excluded, isPrefix) {
		return nil
	}
	record := &records.Record{Key: k.Key, Item: k.Item, Siblings: k.Siblings, ReadExpiry: k.Item.Expiry}
	var loss string
	if e.format.isRedis {
		e.line, loss = e.commands.Append(e.line[:0], record)
	} else {
		e.line = records.AppendJSON(e.line[:0], record)
	}
	if loss != "" {
		e.format.addLoss(loss, k.Key)
	}
	_, err := e.w.Write(e.line)
	return err
}
