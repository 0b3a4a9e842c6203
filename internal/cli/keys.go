package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
)

const (
	keysPage = "/v1/keys"
	// keysTimeout is for one part of a list.
	keysTimeout = 20 * time.Second
)

func (o *outside) keysCommand() *cobra.Command {
	count := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "keys [PREFIX]",
		Short: "List or count keys by prefix",
		Long: `List the keys that start with a prefix, one per line, in no particular order.
Keys with unprintable characters are quoted. With --json, each line is an object
with the exact key, the value's size, flags, ETag and remaining TTL in seconds.

Clients can keep writing during a listing. Every key that exists throughout is
listed once, and keys deleted earlier are not listed. The listing has little
effect on client latency, but takes several minutes in a large cluster.

--count estimates the number of keys from a sample, with a margin of error at
95 % confidence.`,
		Example: "  unkai keys cart:\n  unkai keys cart: --count\n  unkai keys --json > keys.jsonl",
		Args:    cobra.MaximumNArgs(1),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		query := url.Values{}
		if len(args) > 0 {
			o.hintPrefix(args[0])
			query.Set("prefix", args[0])
		}
		if count {
			return o.countKeys(ctx, address, query, asJSON)
		}
		return o.listKeys(ctx, address, query, "", asJSON)
	})
	cmd.Flags().BoolVar(&count, "count", false, "print an estimate of the number of keys instead")
	return cmd
}

// hintPrefix is for those who write cart:* as in Redis. Keys may have a star, so it is not refused.
func (o *outside) hintPrefix(prefix string) {
	if strings.HasSuffix(prefix, "*") {
		o.hint("a prefix is not a pattern: %s matches only keys that contain the *", printable(prefix))
	}
}

func (o *outside) countKeys(ctx context.Context, address string, query url.Values, asJSON bool) error {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	query.Set("count", "true")
	var n api.KeyCount
	body, err := page(ctx, address, keysPage+"?"+query.Encode(), &n)
	switch {
	case err != nil:
		return err
	case asJSON:
		return o.print("%s", body)
	case n.Margin == 0:
		return o.print("%d\n", n.Count)
	}
	return o.print("about %d, give or take %d\n", n.Count, n.Margin)
}

// listKeys goes on at another node when the one that was asked goes away. Behind the query may stand
// conditions.
func (o *outside) listKeys(ctx context.Context, address string, query url.Values, where string, asJSON bool) error {
	ctx, left, release := o.watching(ctx)
	defer release()
	query.Set("limit", "10000")
	var doors *doors
	for n, began := 0, time.Now(); ; {
		var p api.KeyPage
		ask := func(address string) error {
			ctx, cancel := context.WithTimeout(ctx, keysTimeout)
			defer cancel()
			_, err := page(ctx, address, keysPage+"?"+query.Encode()+where, &p)
			return err
		}
		var err error
		if doors == nil {
			err = ask(address)
		} else {
			err = doors.try(ask)
		}
		switch {
		case ctx.Err() != nil:
			o.redraw("")
			return left("the list is not complete: %d keys were listed", n)
		case err != nil && (doors == nil || doors.silent()):
			return err
		case err != nil:
			time.Sleep(awaitEvery)
			continue
		case doors == nil:
			doors = o.doors(ctx, address)
		}
		o.redraw("")
		if err := o.printKeys(&p, asJSON); err != nil {
			return err
		}
		n += len(p.Keys)
		if p.Cursor == "" {
			return nil
		}
		query.Set("after", p.Cursor)
		o.redraw(listProgress(n, p.Cursor, time.Since(began)))
	}
}

func (o *outside) printKeys(p *api.KeyPage, asJSON bool) error {
	var b strings.Builder
	for i := range p.Keys {
		k := &p.Keys[i]
		if !asJSON {
			b.WriteString(printable(k.Key + string(k.KeyBase64)))
			if k.Value != nil {
				b.WriteString(" " + printable(string(*k.Value)))
			}
			b.WriteString("\n")
			continue
		}
		line, err := json.Marshal(k)
		if err != nil {
			return fmt.Errorf("encode a key as JSON: %w", err)
		}
		b.Write(append(line, '\n'))
	}
	return o.print("%s", b.String())
}

// listProgress is how far a list is: its place among all hashes tells.
func listProgress(n int, after string, took time.Duration) string {
	at, err := strconv.ParseUint(after, 16, 64)
	if err != nil || at == 0 {
		return fmt.Sprintf("%d keys", n)
	}
	done := float64(at) / math.MaxUint64
	return fmt.Sprintf("%s  %d keys, %s left", bar(done), n, span(took.Seconds()*(1-done)/done))
}
