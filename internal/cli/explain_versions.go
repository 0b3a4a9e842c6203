package cli

import (
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
)

// formatVersions shows which versions of an always-writable key each replica has.
func formatVersions(e *api.Explanation) string {
	t := NewTable()
	t.AddRow("NODE", "VERSION", "STATE")
	var notes []string
	digests := map[string]bool{}
	for _, h := range e.States {
		if h.Error != "" {
			t.AddRow(h.Node, "-", "unknown")
			notes = append(notes, h.Node+": "+h.Error)
			continue
		}
		digests[h.Promise] = true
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
	head := fmt.Sprintf("%s: always writable, bucket %d, epoch %d, coordinated by %s\n\n", Truncate(Printable(e.Key), 60), e.Bucket, e.Epoch, OrDash(e.Coordinator))
	text := Wrap(head, "  ") + t.String()
	for _, note := range notes {
		text += "\n" + Wrap(Printable(note), "  ") + "\n"
	}
	return text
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
	expires := "never expires"
	if v.Expiry != 0 {
		expires = "expires " + time.UnixMilli(v.Expiry).UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("%s: %s, checksum %s, flags %d, %s", v.ID, Plural(v.Size, "byte"), v.Checksum, v.Flags, expires)
}
