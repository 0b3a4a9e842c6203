package integration_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// fullStore is full and reports a limit of 0, which must not be mistaken for no limit.
type fullStore struct{ store.Engine }

func (b fullStore) Stats() store.Stats {
	s := b.Engine.Stats()
	s.LimitBytes, s.Full = 0, true
	return s
}

// A full node has no free space even if its capacity is unknown. The plan warns about it, and it is
// not attached automatically.
func TestFullNodeIsNotAttached(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		engine, err := memory.Open(memory.Config{Buckets: 64})
		if err != nil {
			t.Fatal(err)
		}
		full := startWith(t, func(c *node.Config) { c.Engine = fullStore{engine} }, all[0].PeerAddr())
		for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
			list := fetchNodes(t, all[0])
			at := slices.IndexFunc(list.Nodes, func(m api.Node) bool { return m.ID == full.ID().String() })
			if at >= 0 && list.Nodes[at].Forecast != nil && strings.Contains(list.Nodes[at].Forecast.BlockedReason, "has too little free space") {
				break
			}
			if time.Now().After(until) || list.Job != nil && list.Job.Auto {
				t.Fatalf("%+v, job %+v", list.Nodes, list.Job)
			}
		}
		var p api.Plan
		req := api.JobRequest{Kind: "attach", Nodes: []string{full.PeerAddr()}}
		if code, text := post(t, all[0], "/v1/plan", req, &p); code != http.StatusOK {
			t.Fatal(code, text)
		}
		if !slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.Contains(w, "is full and has too little free space") }) {
			t.Errorf("%q", p.Warnings)
		}
		if code, text := post(t, all[0], "/v1/jobs", req, nil); code != http.StatusConflict || !strings.Contains(text, "too little free space") {
			t.Errorf("%d %s", code, text)
		}
	})
}
