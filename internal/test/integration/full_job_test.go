package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A job whose receiver is full names that node and gives no time estimate. It can still be
// canceled.
func TestJobReportsFullReceiver(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		c := dial(t, all[0])
		value := strings.Repeat("x", 64<<10)
		for i := range 300 {
			if got := c.roundTrip(fmt.Sprintf("set large%d 0 0 %d\r\n%s\r\n", i, len(value), value)); got != "STORED" {
				t.Fatal(got)
			}
		}
		extra := startWith(t, func(c *node.Config) { c.Attach, c.MemoryBytes = node.AttachManual, 8<<20 }, all[0].PeerAddr())
		p, j := startJob(t, all[0], "attach", extra.PeerAddr())
		if !slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.Contains(w, "too little free space") }) {
			t.Errorf("%q", p.Warnings)
		}
		want := fmt.Sprintf("free space on node %v (%s), which is full", extra.ID(), extra.PeerAddr())
		job := awaitJob(t, all[1], j.ID, func(j api.Job) bool {
			return slices.ContainsFunc(j.WaitReasons, func(w string) bool { return strings.HasPrefix(w, want) })
		})
		if job.State != api.JobRunning || job.SecondsLeft != 0 || job.Migrated.Replicas == job.Planned.Replicas {
			t.Errorf("%+v", job)
		}
		controlJob(t, all[2], api.JobAction{Action: "cancel"})
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobCancelled {
			t.Errorf("%+v", done)
		}
	})
}
