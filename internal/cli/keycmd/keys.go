package keycmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newKeysCommand(app *command.App) *cobra.Command {
	var count, suspect bool
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:     "keys [PREFIX]",
		Aliases: []string{"ls"},
		Short:   "List or count keys by prefix",
		Long: `List the keys that start with a prefix, one per line, in no particular order.
Keys with unprintable characters are quoted. With --json, each line is an object
with the exact key, the value's size, flags, ETag and remaining TTL in seconds.

Clients can keep writing during a listing. Every key that exists throughout is
listed once, and keys deleted earlier are not listed. The listing has little
effect on client latency, but takes several minutes in a large cluster.

--count estimates the number of keys from a sample, with a margin of error at
95 % confidence.

After 'unkai recover', --suspect lists the keys of the suspect buckets. They may
have outdated values, or may have been deleted. Missing keys cannot be listed.`,
		Example: "  unkai keys cart:\n  unkai keys cart: --count\n  unkai keys --json > keys.jsonl",
		Args:    cobra.MaximumNArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		query := url.Values{}
		if len(args) > 0 {
			command.WarnAboutWildcard(app, args[0])
			query.Set("prefix", args[0])
		}
		switch {
		case count && suspect:
			return command.UsageErrorf("count: cannot be used with --suspect; count the listed lines instead")
		case suspect:
			return listSuspectKeys(ctx, app, opts, query)
		case count:
			return countKeys(ctx, app, opts, query)
		}
		return listKeys(ctx, app, opts, query, "", nil)
	})
	cmd.Flags().BoolVar(&count, "count", false, "print an estimate of the number of keys instead")
	cmd.Flags().BoolVar(&suspect, "suspect", false, "list only the keys that a recovery left suspect")
	return cmd
}

func countKeys(ctx context.Context, app *command.App, opts *command.Options, query url.Values) error {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ListTimeout)
	defer cancel()
	n, body, err := opts.Client.CountKeys(ctx, query.Encode())
	switch {
	case err != nil:
		return err
	case opts.JSON:
		return app.Printf("%s", body)
	case n.Margin == 0:
		return app.Printf("%d\n", n.Count)
	}
	return app.Printf("about %d, give or take %d\n", n.Count, n.Margin)
}

func listSuspectKeys(ctx context.Context, app *command.App, opts *command.Options, query url.Values) error {
	status, _, err := opts.Client.Status(ctx)
	switch {
	case err != nil:
		return err
	case status.Gateway:
		return command.UsageErrorf("suspect: --http must be the address of a node, not of a gateway")
	case status.Buckets == 0:
		return fmt.Errorf("the node is not serving: %s", status.State)
	case status.DataLoss == nil || len(status.DataLoss.Suspect) == 0:
		app.PrintNote("the cluster reports no suspect buckets")
		return nil
	}
	return listKeys(ctx, app, opts, query, "", backup.BucketRanges(status.DataLoss.Suspect, status.Buckets))
}

// listKeys prints all pages of a listing. After the first page it fails over to other nodes. where
// holds encoded conditions to append to the query. If ranges is not empty, it lists only the keys whose hashes are in
// those ranges, one range at a time.
func listKeys(
	ctx context.Context, app *command.App, opts *command.Options, query url.Values, where string, ranges backup.Ranges,
) error {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	query.Set("limit", "10000")
	var cluster *adminclient.Failover // Nil until the first page has arrived
	var incomplete error              // Returned after the last key
	n, start := 0, time.Now()
	for {
		if len(ranges) > 0 { // A cursor of the form FIRST-LAST ends the listing at the end of the range
			first := cmp.Or(query.Get("after"), fmt.Sprintf("%016x", ranges[0].First))
			query.Set("after", fmt.Sprintf("%s-%016x", first, ranges[0].Last))
		}
		var p api.KeyPage
		fetchPage := func(client adminclient.Client) (err error) {
			ctx, cancel := context.WithTimeout(ctx, adminclient.ListTimeout)
			defer cancel()
			client.KeysOnly = !opts.JSON // Faster, because it omits the sizes of values, which only --json shows
			p, _, err = client.ListKeys(ctx, query.Encode()+where)
			return err
		}
		var err error
		if cluster == nil {
			err = fetchPage(opts.Client)
		} else {
			err = cluster.Retry(ctx, fetchPage)
		}
		switch {
		case ctx.Err() != nil:
			app.ShowProgress("")
			return interrupted("the list is not complete: %d keys were listed", n)
		case err != nil:
			return err
		case cluster == nil:
			cluster = adminclient.NewFailover(ctx, opts.Client)
		}
		app.ShowProgress("")
		if err := printKeys(app, &p, opts.JSON); err != nil {
			return err
		}
		n += len(p.Keys)
		if p.Warning != "" {
			incomplete = errors.New(p.Warning)
		}
		if p.Cursor == "" {
			if len(ranges) <= 1 {
				return incomplete
			}
			ranges = ranges[1:]
			p.Cursor = fmt.Sprintf("%016x", ranges[0].First)
		}
		query.Set("after", p.Cursor)
		app.ShowProgress(formatListProgress(n, p.Cursor, time.Since(start)))
	}
}

func printKeys(app *command.App, p *api.KeyPage, asJSON bool) error {
	var b strings.Builder
	for i := range p.Keys {
		k := &p.Keys[i]
		if !asJSON {
			name := humanize.Printable(k.Key + string(k.KeyBase64)) // Only one of them is set
			b.WriteString(name)
			if k.Value != nil {
				b.WriteString(" " + humanize.Printable(string(*k.Value)))
			}
			b.WriteString("\n")
			for _, sibling := range k.Siblings {
				b.WriteString(name + " " + humanize.Printable(string(sibling.Value)) + "\n")
			}
			continue
		}
		line, err := json.Marshal(k)
		if err != nil {
			return fmt.Errorf("encode a key as JSON: %w", err)
		}
		b.Write(append(line, '\n'))
	}
	return app.Printf("%s", b.String())
}

// formatListProgress formats a progress line. The cursor is a key hash, so its position in the hash
// space gives the fraction done.
func formatListProgress(n int, after string, elapsed time.Duration) string {
	hash, _, _ := strings.Cut(after, ".")
	at, _ := strconv.ParseUint(hash, 16, 64) // An invalid cursor gives no fraction.
	return render.Progress(float64(at)/math.MaxUint64, fmt.Sprint(n, " keys"), elapsed)
}
