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
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/backup/offline"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

// exportOptions holds the flags of 'unkai export'. The keys come from a running cluster, or from data directories
// (export_offline.go). They go to standard output, or to a file (export_file.go).
type exportOptions struct {
	format      exportFormat
	dirs        []string
	output      string
	allowShrink bool
}

func newExportCommand(app *command.App) *cobra.Command {
	e := &exportOptions{format: exportFormat{name: "json"}}
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Export keys as JSON Lines or Redis commands",
		Long: `Print all keys, or those that start with PREFIX, as JSON Lines. The command
'unkai import json' reads this format. With --format redis, print commands for
'redis-cli --pipe' instead. Each key has a value that it held at some time
during the export.

The command requires the backup or operate permission. If buckets are
unavailable, it prints the keys of all others, names the rest and exits with
code 1.

With --data, the command reads the directories of stopped nodes without changing
them, and prints the newest version of each key. It exits with code 1 if it
skips unreadable data, or if the directories may lack the latest writes.

--output writes a file that only its owner can read. It keeps an existing file
if the export is incomplete, or has fewer than half of that file's keys.`,
		Example: `  unkai export --output keys.jsonl
  unkai export cart: | jq -r .key
  unkai export --format redis --output keys.redis
  unkai export --data /mnt/node1 --data /mnt/node2 --output keys.jsonl`,
		Args: cobra.MatchAll(cobra.MaximumNArgs(1), rejectEmptyPrefix),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		return e.run(ctx, app, func(ctx context.Context, w io.Writer) error {
			return exportCluster(ctx, opts.Client, prefixOf(args), w, &e.format)
		})
	})
	f := cmd.Flags()
	command.AddEnumFlag(cmd, &e.format.name, "format", "JSON Lines or Redis commands", "json", "redis")
	f.StringArrayVar(&e.format.excluded, "exclude", nil, "omit the keys with this `prefix`; repeatable")
	f.StringArrayVar(&e.dirs, "data", nil, "read the data `directory` of a stopped node; repeat it for each node")
	f.StringVar(&e.output, "output", "", "write to this `file`; only a complete export replaces it")
	f.BoolVar(&e.allowShrink, "allow-shrink", false, "replace the --output file although most keys have gone")
	command.MarkCommandLineOnly(f, "format", "exclude", "data", "allow-shrink") // UNKAI_DATA configures a node
	// An offline export bypasses the connection settings, so it neither probes UNKAI_HTTP nor reads a login.
	runOnline := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !f.Changed("data") {
			return runOnline(cmd, args)
		}
		if f.Changed("http") {
			return command.UsageErrorf("--data reads stopped nodes and cannot be combined with --http")
		}
		if !f.Changed("output") {
			e.output, _ = app.Env(command.EnvName("output"))
		}
		opts := offline.Options{Dirs: e.dirs, Prefix: prefixOf(args), Now: time.Now().UnixMilli()}
		return e.run(cmd.Context(), app, func(ctx context.Context, w io.Writer) error {
			return exportDirectories(ctx, app, opts, w, &e.format)
		})
	}
	return cmd
}

// run calls export with the writer that --output selects.
func (e *exportOptions) run(
	ctx context.Context, app *command.App, export func(context.Context, io.Writer) error,
) error {
	write := func(w io.Writer) error {
		// Catch signals only during the export. One that arrives later, before the new --output file is renamed,
		// ends the process and leaves the previous file in place.
		ctx, interrupted, release := app.WithSignals(ctx)
		defer release()
		err := export(ctx, w)
		if ctx.Err() != nil {
			return interrupted("interrupted: the export is incomplete")
		}
		return errors.Join(err, e.format.checkLosses())
	}
	if e.output == "" || e.output == "-" {
		return write(app.Out)
	}
	return replaceFileOnSuccess(e.output, e.allowShrink, write)
}

// exportCluster reads the keys as a backup does, in parts that each cover one range of hashes.
func exportCluster(
	ctx context.Context, client adminclient.Client, prefix []byte, out io.Writer, format *exportFormat,
) error {
	from, err := newBackupSource(ctx, client, 0 /* throttle */)
	if err != nil {
		return err
	}
	err = from.WriteParts(ctx, out, func(ctx context.Context, part int, w io.Writer) error {
		to := &exportWriter{w: w, format: format, gaps: &from.Gaps}
		return from.FetchPart(ctx, backup.Request{Part: part, Prefix: prefix}, to)
	})
	return errors.Join(err, checkGaps("export", from))
}

// prefixOf returns the argument PREFIX, or nil for all keys.
func prefixOf(args []string) []byte {
	if len(args) == 0 {
		return nil
	}
	return []byte(args[0])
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
	name     string
	excluded []string

	mu     sync.Mutex
	losses map[string]*exportLoss // By what the keys lose
}

type exportLoss struct {
	keys    int
	example string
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
	if e.format.name == "redis" {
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
