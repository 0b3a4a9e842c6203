package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
	"unkai/internal/clients/adminclient"
	"unkai/internal/core/errcode"
	"unkai/internal/tools/restore"

	"github.com/spf13/cobra"
)

const (
	backupRetryTimeout = time.Minute
	// backupGapTimeout outlasts a failover or a quick restart.
	backupGapTimeout = 10 * time.Second
)

func newBackupCommand(app *app) *cobra.Command {
	var b backupOptions
	var cmd *cobra.Command
	cmd = newAdminCommand(app, 0, &cobra.Command{
		Use:   "backup DIR",
		Short: "Create or update an online backup",
		Long: `Copy the cluster's keys, namespaces, indexes, users and settings to a directory
while the cluster runs. Each key is saved as it was at some time during the
backup. If DIR is -, the backup goes to standard output as one stream.

If DIR already has a backup, the command checks every file, rereads corrupt
parts, and otherwise reads only what changed. An interrupted update leaves a
restorable backup; run the same command to resume. To keep the previous version,
first run 'cp -al DIR OLDER', which uses no extra space.

If buckets are unavailable, the command saves all others and names the rest. DIR
keeps its earlier data of those buckets, and of buckets that 'unkai recover' has
reported as suspect or lost.

The command requires the operate permission. A backup contains password hashes
and is not encrypted. The exit code is 1 if the backup is incomplete.`,
		Example: `  unkai backup /backup/unkai
  unkai backup /backup/carts --prefix cart: --throttle 20MiB
  (set -o pipefail; umask 077; unkai backup - | zstd > unkai.zst)`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *clientOptions, args []string) error {
		b.clientOptions, b.path, b.scope = opts, args[0], formatPrefix(cmd, b.prefix)
		return runBackup(ctx, app, &b)
	})
	cmd.Flags().StringVar(&b.prefix, "prefix", "", "back up only keys with this prefix")
	cmd.Flags().Var(&b.throttle, "throttle", "maximum bytes to read per second, such as 20MiB")
	return cmd
}

type backupOptions struct {
	*clientOptions
	path, prefix string
	scope        string // the prefix and its origin, for the summary
	throttle     byteSize
}

// formatPrefix returns a summary line for --prefix. The line names the environment variable,
// which may have been set for a gateway on the same host.
func formatPrefix(cmd *cobra.Command, prefix string) string {
	switch {
	case prefix == "":
		return ""
	case cmd.Flags().Changed("prefix"):
		return fmt.Sprintf("only keys with prefix %q\n", prefix)
	}
	return fmt.Sprintf("only keys with prefix %q, because %s is set\n", prefix, envName("prefix"))
}

// remotePath matches URLs and scp targets.
var remotePath = regexp.MustCompile(`^[^/]+:/|^[^/@:]+@[^/:]+:|^(s3|gs):`)

// backupSummary is the JSON summary of a backup. Its names are released.
type backupSummary struct {
	Keys    int64   `json:"keys"`  // read from the cluster; an update skips unchanged keys
	Bytes   int64   `json:"bytes"` // of those keys
	Seconds float64 `json:"seconds"`
	Prefix  string  `json:"prefix,omitempty"`
	// Repaired lists the corrupt files that this run replaced.
	Repaired []backup.Problem `json:"repaired,omitempty"`
	// UsersWithoutHash lists the users that a restore cannot recreate.
	UsersWithoutHash []string `json:"users_without_hash,omitempty"`
	// Gaps lists what this run could not bring up to date.
	Gaps []backup.GapGroup `json:"gaps,omitempty"`
}

func runBackup(ctx context.Context, app *app, b *backupOptions) error {
	out, isFile := app.out.(*os.File)
	switch {
	case b.path == "-" && isFile && isTerminal(out):
		return usageError{errors.New("standard output is a terminal: redirect it, or name a directory")}
	case b.path == "-" && b.json:
		return usageError{errors.New("json: cannot be used with -, because the backup goes to standard output")}
	case remotePath.MatchString(b.path):
		return usageError{fmt.Errorf("%q is not a local directory: pipe 'unkai backup -' to an upload command, such as 'aws s3 cp - URL'. For a local directory of that name, start the path with ./", b.path)}
	}
	ctx, interrupted, release := app.withSignals(ctx)
	defer release()
	from, err := newBackupSource(ctx, b.client, int64(b.throttle))
	if err != nil {
		return err
	}
	settings, isCurrent, err := restore.ReadClusterSettings(ctx, b.client, from.Nodes)
	if err != nil {
		return fmt.Errorf("read the cluster's settings: %w", err)
	}
	var settingsErr error
	if !isCurrent {
		settingsErr = errors.New("the backup is incomplete: only a stalled node returned the settings, which may be outdated\n" +
			"repeat the backup at another node")
	}
	if b.path == "-" {
		err = writeStream(ctx, app, b, from, settings)
	} else {
		err = updateDirectory(ctx, app, b, from, settings)
	}
	switch {
	case err == nil:
		if err = errors.Join(checkGaps("backup", from), checkHashes(settings), settingsErr); err == nil && b.prefix == "" {
			recordBackup(ctx, app, b.client, from.Nodes)
		}
	case ctx.Err() != nil && b.path == "-":
		return interrupted("interrupted: the stream is incomplete")
	case ctx.Err() != nil:
		return interrupted("interrupted: run the same command to resume")
	}
	return err
}

// recordBackup reports a completed backup to the first node that accepts the report, which notifies
// the others. The backup is valid even if that fails.
func recordBackup(ctx context.Context, app *app, client adminclient.Client, nodes []string) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	var firstErr error
	for _, address := range nodes {
		err := client.At(address).RecordBackup(ctx)
		if err == nil {
			return
		}
		firstErr = cmp.Or(firstErr, err)
	}
	app.printNote("the backup is complete, but the backup age metric was not updated: %v", firstErr)
}

func writeStream(ctx context.Context, app *app, b *backupOptions, from *backup.Source, settings *backup.Settings) error {
	if out, ok := app.out.(*os.File); ok { // the shell usually creates a file that all users can read
		if info, err := out.Stat(); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			if err := out.Chmod(0o600); err != nil {
				app.printNote("other users may be able to read the backup: %v", err)
			}
		}
	}
	app.printErr("%s", b.scope)
	return from.WriteStream(ctx, app.out, []byte(b.prefix), settings)
}

func updateDirectory(ctx context.Context, app *app, b *backupOptions, from *backup.Source, settings *backup.Settings) (err error) {
	to, err := backup.Open(b.path, true)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	run := &backup.Updater{Source: from, Dir: to, Prefix: []byte(b.prefix), Settings: settings, Workers: from.Concurrency()}
	start, done := time.Now(), make(chan error, 1)
	go func() { done <- run.Update(ctx) }()
	for waiting := true; waiting; {
		select {
		case err = <-done:
			waiting = false
		case <-time.After(pollInterval):
			app.showProgress(formatBackupProgress(run, time.Since(start)))
		}
	}
	app.showProgress("")
	if mismatch := new(backup.MismatchError); errors.As(err, &mismatch) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w\nthe backup did not finish: run the same command to resume", err)
	}
	_, _, keys, bytes := run.Progress()
	summary := backupSummary{keys, bytes, time.Since(start).Seconds(), b.prefix, run.Repaired(), settings.UsersWithoutHash(), from.Gaps.Groups()}
	for _, p := range run.Unrepaired() {
		app.printNote("%s; its part was not updated, because it may hold the last copy of some keys", p)
	}
	for _, p := range summary.Repaired {
		app.printErr("%s\n", render.Wrap("repaired "+p.String(), "  "))
	}
	if b.json {
		return app.printJSON(summary)
	}
	return app.printf("%s read, %s, in %s\n%s%s", humanize.Plural(int(summary.Keys), "key"), humanize.Bytes(summary.Bytes), render.Duration(summary.Seconds), b.scope, formatClusterSettings(settings))
}

func formatBackupProgress(r *backup.Updater, took time.Duration) string {
	done, parts, keys, bytes := r.Progress()
	part := float64(done) / float64(max(1, parts))
	line := fmt.Sprintf("%s  %d keys, %s per second", render.ProgressBar(part), keys, humanize.Bytes(int64(float64(bytes)/took.Seconds())))
	if done > 0 {
		line += ", " + render.Duration(took.Seconds()*(1-part)/part) + " left"
	}
	return line
}

// newBackupSource returns a backup source that uses the node of client and the nodes that it knows.
func newBackupSource(ctx context.Context, client adminclient.Client, throttle int64) (*backup.Source, error) {
	all, _, err := client.Nodes(ctx)
	if code := errcode.Of(err); code == errcode.PermissionDenied || code == errcode.Unauthenticated {
		// Request the keys too. That denial names the permission that the command needs, and is audited.
		body, denial := client.OpenBackup(ctx, &backup.Request{})
		if denial != nil {
			return nil, denial
		}
		err = errors.Join(err, body.Close())
	}
	if err != nil {
		return nil, err
	}
	status, _, err := client.Status(ctx)
	if err != nil {
		return nil, err
	}
	s := &backup.Source{
		Cluster: all.Cluster, Parts: backup.PartCount(all.Buckets), Nodes: adminclient.Addresses(client.Address, all.Nodes),
		RetryTimeout: backupRetryTimeout,
		GapTimeout:   backupGapTimeout,
		Limiter:      &backup.RateLimiter{Rate: throttle},
		WithCAS:      all.FeatureLevel >= backup.CASLevel,
		DataLoss:     listDataLoss(status.DataLoss, all.Buckets),
	}
	if client.Login != nil && client.Login.IsSingleNode() { // no other node accepts it
		s.Nodes = s.Nodes[:1]
	}
	s.Send = func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		return client.At(node).OpenBackup(ctx, q)
	}
	s.MeasureDistances(ctx, func(ctx context.Context, node string) error {
		r, err := client.At(node).ProbeReady(ctx)
		if err == nil && r.Status != http.StatusOK {
			err = errors.New("the node is not ready")
		}
		return err
	})
	return s, nil
}
