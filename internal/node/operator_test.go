package node_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// Of three nodes one is dead. To detach another one would stop every write, and is
// refused; to detach the dead one is not.
func TestWhatStopsWritesIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		dead := idOf(t, all[0])
		stop(t, all[0])
		w := api.JobRequest{Kind: "detach", Nodes: []string{idOf(t, all[2])}}
		var p api.Plan
		if code, text := post(t, all[1], "/v1/plan", w, &p); code != http.StatusOK || !strings.Contains(strings.Join(p.Warnings, "\n"), "--force") {
			t.Errorf("%d %s", code, text)
		}
		w.Epoch = p.Epoch
		if code, text := post(t, all[1], "/v1/jobs", w, nil); code != http.StatusConflict || !strings.Contains(text, "use --force to proceed") {
			t.Errorf("%d %s", code, text)
		}
		var j api.Job
		w.Force = true
		if code, text := post(t, all[1], "/v1/jobs", w, &j); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		order(t, all[1], api.JobAction{Action: "cancel"}) // living nodes decide
		ended(t, all[1], j.ID)
		_, j = begin(t, all[1], "detach", dead)
		if done := ended(t, all[1], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		dial(t, all[1]).check(300)
	})
}

// Two of three nodes lose their memory: no bucket has its quorum any more, until an
// operator gives up what those held. What the third one holds is read again.
func TestGiveUpWhatWasLost(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var dirs []string
		all := cluster(t, 3, func(c *node.Config) { dirs = append(dirs, c.DataDir) })
		until := time.Now().Add(patience)
		for all3 := false; !all3; time.Sleep(20 * time.Millisecond) { // else the two alone may hold some
			all3 = true
			for _, m := range nodes(t, all[0]).Nodes {
				all3 = all3 && m.Items == 300
			}
			if time.Now().After(until) {
				t.Fatalf("%+v", nodes(t, all[0]))
			}
		}
		for i := 1; i < 3; i++ {
			stop(t, all[i])
		}
		for i := 1; i < 3; i++ {
			all[i] = built(t, func(c *node.Config) { c.DataDir = dirs[i] }, all[0].PeerAddr())
		}
		reborn := func(seen api.NodeList) (n int) {
			for _, m := range seen.Nodes {
				if m.Incarnation == 2 && m.State == "attached" && m.Alive {
					n++
				}
			}
			return n
		}
		for seen := nodes(t, all[0]); seen.Unavailable != 64 || seen.Job != nil || reborn(seen) != 2; seen = nodes(t, all[0]) {
			if time.Now().After(until) {
				t.Fatalf("%+v", seen)
			}
			time.Sleep(20 * time.Millisecond)
		}
		w := api.JobRequest{Kind: "rebalance", GiveUpLost: true}
		var p api.Plan
		var j api.Job
		for ended := false; !ended; time.Sleep(20 * time.Millisecond) {
			code, text := post(t, all[0], "/v1/plan", w, &p)
			if code == http.StatusOK {
				code, text = post(t, all[0], "/v1/jobs", w, &j)
			}
			if ended = code == http.StatusOK; !ended && (code != http.StatusConflict || time.Now().After(until)) {
				t.Fatalf("%d %s", code, text)
			}
		}
		if p.GivenUpBuckets != 64 || !strings.Contains(p.Warnings[0], "LOST PERMANENTLY") {
			t.Errorf("%d buckets are given up: %q", p.GivenUpBuckets, p.Warnings)
		}
		settled(t, 3, all...)
		for _, n := range all {
			dial(t, n).check(300)
		}
	})
}
