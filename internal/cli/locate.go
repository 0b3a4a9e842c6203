package cli

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai"
	"unkai/internal/api"
)

func (o *app) locateCommand() *cobra.Command {
	return o.asking(&cobra.Command{
		Use:   "locate KEY…",
		Short: "Show which nodes store a key",
		Long: "Show the bucket of each key, its replicas in preference order, and the replica\n" +
			"that currently coordinates it.",
		Example: `  unkai locate cart:7
  unkai locate cart:7 cart:8 --json`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, address string, asJSON bool, keys []string) error {
		if err := checkKeys(keys); err != nil {
			return err
		}
		all := make([]api.Location, len(keys))
		for i, key := range keys {
			if _, err := page(ctx, address, "/v1/locate?key="+url.QueryEscape(key), &all[i]); err != nil {
				return err
			}
		}
		if asJSON {
			return o.printJSON(all)
		}
		names := o.fetchNames(ctx, address)
		var b strings.Builder
		for i := range all {
			b.WriteString(formatLocation(&all[i], names))
		}
		return o.printf("%s", b.String())
	})
}

// checkKeys returns a usage error if an argument is not a valid key.
func checkKeys(args []string) error {
	for _, key := range args {
		if n := len(key); n == 0 || n > unkai.MaxKeyLen {
			return usageError{fmt.Errorf("invalid key %q: it is %d bytes long, but must be 1 to %d", Truncate(key, 20), n, unkai.MaxKeyLen)}
		}
	}
	return nil
}

// formatLocation lists a key's replicas in preference order.
func formatLocation(l *api.Location, names Names) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: bucket %d\n", Printable(l.Key), l.Bucket)
	t := NewTable()
	replicas := slices.Concat(l.Replicas, l.Joining)
	for i, id := range replicas {
		if slices.Contains(replicas[:i], id) {
			continue
		}
		role := ""
		switch {
		case id == l.Coordinator:
			role = "  coordinator"
		case i >= len(l.Replicas):
			role = "  joining"
		}
		if len(l.Joining) > 0 && !slices.Contains(l.Joining, id) {
			role += "  leaving"
		}
		t.AddRow("  " + names.Lookup(id) + role)
	}
	b.WriteString(t.String())
	if l.Coordinator == "" {
		b.WriteString("  no replica is reachable\n")
	}
	return b.String()
}

func (o *app) explainCommand() *cobra.Command {
	return o.asking(&cobra.Command{
		Use:   "explain KEY",
		Short: "Show each replica's version of a key",
		Long: "Show each replica's version of a key: the Paxos ballots that it has accepted\n" +
			"and promised, the expiration time and a checksum.\n\n" +
			"DIFFERS marks a replica that does not have the highest accepted ballot. It has\n" +
			"missed a write, or the write is still in flight.",
		Example: "  unkai explain cart:7",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		if err := checkKeys(args); err != nil {
			return err
		}
		var e api.Explanation
		body, err := page(ctx, address, "/v1/explain?key="+url.QueryEscape(args[0]), &e)
		if err != nil {
			return err
		}
		if asJSON {
			return o.printf("%s", body)
		}
		names := o.fetchNames(ctx, address)
		e.Coordinator = names.Lookup(e.Coordinator)
		for i := range e.States {
			e.States[i].Node = names.Lookup(e.States[i].Node)
		}
		if e.AlwaysWritable {
			return o.printf("%s", formatVersions(&e))
		}
		return o.printf("%s", formatReplicaStates(&e))
	})
}

// highestBallot returns the highest ballot that any replica has accepted.
func highestBallot(states []api.ReplicaState) string {
	var best string
	var counter, seat uint64
	for _, h := range states {
		var c, s uint64
		if _, err := fmt.Sscanf(h.Ballot, "%d.%d", &c, &s); err == nil && (c > counter || c == counter && s > seat) {
			best, counter, seat = h.Ballot, c, s
		}
	}
	return best
}

func formatReplicaStates(e *api.Explanation) string {
	head := fmt.Sprintf("%s: bucket %d, epoch %d, coordinated by %s\n\n", Truncate(Printable(e.Key), 60), e.Bucket, e.Epoch, OrDash(e.Coordinator))
	t, best := NewTable(), highestBallot(e.States)
	t.AddRow("NODE", "STORES", "BALLOT", "PROMISED")
	var notes []string // One per version: replicas with the same ballot store the same record
	for _, h := range e.States {
		if h.Error != "" {
			t.AddRow(h.Node, "unknown", "-", "-")
			notes = append(notes, h.Node+": "+h.Error)
			continue
		}
		stored, mark := "nothing", ""
		switch {
		case h.Flushed:
			stored = "flushed"
		case h.Tombstone:
			stored = "a tombstone"
		case h.Exists:
			stored = "an item"
		}
		if h.Ballot != best && best != "" {
			mark = "  DIFFERS"
		}
		t.AddRow(h.Node, stored, h.Ballot, h.Promise+mark)
		if note := formatRecord(&h); note != "" && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	text := Wrap(head, "  ") + t.String()
	for _, note := range notes {
		text += "\n" + Wrap(Printable(note), "  ") + "\n"
	}
	return text
}

// formatRecord describes a replica's record, or returns "" if it has none.
func formatRecord(h *api.ReplicaState) string {
	if !h.Exists && !h.Tombstone && !h.Flushed {
		return ""
	}
	expires := "never expires"
	if h.Expiry != 0 {
		expires = "expires " + time.UnixMilli(h.Expiry).UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("%s: %s, checksum %s, cas unique %d, flags %d, accepted in epoch %d, %s", h.Ballot, Plural(h.Size, "byte"), h.Checksum, h.CAS, h.Flags, h.Epoch, expires)
}
