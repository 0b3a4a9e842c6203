package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A job that brings a node more than it has room for says so, and of which node, and not
// how long it will take; it goes on by itself when it is cancelled.
func TestAFullReceiverIsNamed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		c := dial(t, all[0])
		value := strings.Repeat("x", 64<<10)
		for i := range 300 {
			if got := c.line(fmt.Sprintf("set large%d 0 0 %d\r\n%s\r\n", i, len(value), value)); got != "STORED" {
				t.Fatal(got)
			}
		}
		extra := built(t, func(c *node.Config) { c.Attach, c.MemoryBytes = node.AttachManual, 8<<20 }, all[0].PeerAddr())
		p, j := begin(t, all[0], "attach", extra.PeerAddr())
		if !slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.Contains(w, "too little free space") }) {
			t.Errorf("%q", p.Warnings)
		}
		want := fmt.Sprintf("free space on node %v (%s), which is full", extra.ID(), extra.PeerAddr())
		seen := awaited(t, all[1], j.ID, func(j api.Job) bool {
			return slices.ContainsFunc(j.WaitReasons, func(w string) bool { return strings.HasPrefix(w, want) })
		})
		if seen.State != api.JobRunning || seen.SecondsLeft != 0 || seen.Migrated.Replicas == seen.Planned.Replicas {
			t.Errorf("%+v", seen)
		}
		order(t, all[2], api.JobAction{Action: "cancel"})
		if done := ended(t, all[0], j.ID); done.State != api.JobCancelled {
			t.Errorf("%+v", done)
		}
	})
}
