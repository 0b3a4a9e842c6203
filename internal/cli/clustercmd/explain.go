package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

func newExplainCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "explain KEY",
		Short: "Show each replica's version of a key",
		Long: "Show each replica's version of a key: the Paxos ballots that it has accepted\n" +
			"and promised, the expiration time and a checksum.\n\n" +
			"DIFFERS marks a replica that does not have the highest accepted ballot. It has\n" +
			"missed a write, or the write is still in flight.",
		Example: "  unkai explain cart:7",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		if err := checkKeys(args); err != nil {
			return err
		}
		e, body, err := opts.Client.Explain(ctx, args[0])
		if err != nil {
			return err
		}
		if opts.JSON {
			return app.Printf("%s", body)
		}
		names := fetchNames(ctx, opts.Client)
		e.Coordinator = names.Lookup(e.Coordinator)
		for i := range e.States {
			e.States[i].Node = names.Lookup(e.States[i].Node)
		}
		if e.AlwaysWritable {
			return app.Printf("%s", formatVersions(&e))
		}
		return app.Printf("%s", formatReplicaStates(&e))
	})
}

// highestBallot returns the highest ballot that a replica has accepted, or "". A ballot has the form COUNTER.SEAT.
func highestBallot(states []api.ReplicaState) string {
	var best string
	var bestCounter, bestSeat uint64
	for _, h := range states {
		var counter, seat uint64
		if _, err := fmt.Sscanf(h.Ballot, "%d.%d", &counter, &seat); err != nil {
			continue
		}
		if counter > bestCounter || (counter == bestCounter && seat > bestSeat) {
			best = h.Ballot
			bestCounter, bestSeat = counter, seat
		}
	}
	return best
}

// formatReplicaStates shows the record of a strong key on each replica.
func formatReplicaStates(e *api.Explanation) string {
	best := highestBallot(e.States)
	t := render.NewTable("NODE", "STORES", "BALLOT", "PROMISED")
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
	return formatExplanation(e, t, notes)
}

// formatExplanation puts a heading above the table of replicas, and the notes below it.
func formatExplanation(e *api.Explanation, t *render.Table, notes []string) string {
	head := render.Truncate(humanize.Printable(e.Key), 60) + ": "
	if e.AlwaysWritable {
		head += "always writable, "
	}
	head += fmt.Sprintf("bucket %d, epoch %d, coordinated by %s\n\n", e.Bucket, e.Epoch, render.OrDash(e.Coordinator))
	text := render.Wrap(head, "  ") + t.String()
	for _, note := range notes {
		text += "\n" + render.Wrap(humanize.Printable(note), "  ") + "\n"
	}
	return text
}

func formatExpiry(expiry int64) string {
	if expiry == 0 {
		return "never expires"
	}
	return "expires " + time.UnixMilli(expiry).UTC().Format(time.RFC3339)
}

// formatRecord describes a replica's record, or returns "" if it has none.
func formatRecord(h *api.ReplicaState) string {
	if !h.Exists && !h.Tombstone && !h.Flushed {
		return ""
	}
	return fmt.Sprintf("%s: %s, checksum %s, cas unique %d, flags %d, accepted in epoch %d, %s",
		h.Ballot, humanize.Plural(h.Size, "byte"), h.Checksum, h.CAS, h.Flags, h.Epoch, formatExpiry(h.Expiry))
}

// formatVersions shows which versions of an always-writable key each replica has.
func formatVersions(e *api.Explanation) string {
	t := render.NewTable("NODE", "VERSION", "STATE")
	var notes []string
	digests := map[string]bool{}
	for _, h := range e.States {
		if h.Error != "" {
			t.AddRow(h.Node, "-", "unknown")
			notes = append(notes, h.Node+": "+h.Error)
			continue
		}
		digests[h.Promise] = true // For an always-writable key, this field holds a digest of the record
		if len(h.Versions) == 0 {
			t.AddRow(h.Node, "-", "no record")
		}
		for _, v := range h.Versions {
			t.AddRow(h.Node, v.ID, versionState(&v))
			if note := formatVersion(&v); !v.Tombstone && !slices.Contains(notes, note) {
				notes = append(notes, note)
			}
		}
	}
	if len(digests) > 1 {
		notes = append(notes, "The replicas differ. A write is in flight, or repair has yet to reach this key.")
	}
	return formatExplanation(e, t, notes)
}

func versionState(v *api.KeyVersion) string {
	switch {
	case v.Tombstone:
		return "tombstone"
	case v.Flushed:
		return "flushed"
	case v.Counter:
		return "counter"
	}
	return "value"
}

func formatVersion(v *api.KeyVersion) string {
	return fmt.Sprintf("%s: %s, checksum %s, flags %d, %s",
		v.ID, humanize.Plural(v.Size, "byte"), v.Checksum, v.Flags, formatExpiry(v.Expiry))
}
