package integration_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// Every node reports the repair progress of the whole cluster.
func TestRepair(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		dir := t.TempDir()
		all := startCluster(t, 2, withDefaults)
		third := startWith(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk }, all[0].PeerAddr())
		awaitSettled(t, 3, append(all, third)...)
		dial(t, all[0]).fillKeys(0, 300)
		r := runRepair(t, api.RepairRequest{}, all[0], all[1], third)
		if r.Equal != 64 || r.Compared != 64 || r.Progress != 1 || len(r.Unresponsive) != 0 || len(r.Unrepaired) != 0 {
			t.Errorf("%+v", r)
		}
		one := 63
		if r = runRepair(t, api.RepairRequest{Bucket: &one}, all...); r.Buckets != 1 || r.Equal != 1 {
			t.Errorf("one bucket: %+v", r)
		}
		id := fetchNodeID(t, third)
		stop(t, third)
		for _, n := range all {
			awaitNodes(t, n, func(l api.NodeList) bool { return l.ToleratedFailures == 0 })
		}
		r = runRepair(t, api.RepairRequest{}, all...)
		if r.Equal != 0 || r.Compared != 64 || len(r.Unrepaired) != 1 || r.Unrepaired[0].Buckets != 64 || r.Unrepaired[0].Reason != "node "+id+" is unreachable" ||
			len(r.Unrepaired[0].Examples) == 0 || len(r.Unresponsive) != 1 || r.Unresponsive[0].Node != id || r.Unresponsive[0].Alive {
			t.Errorf("with one node down: %+v", r)
		}
		dial(t, all[0]).fillKeys(0, 600)
		third = startWith(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk }, all[0].PeerAddr())
		awaitSettled(t, 3, append(all, third)...)
		// The repair waits for the restarted node to rebuild its Merkle trees. Nodes that were
		// contacted before it returned have no record of this repair.
		if r = runRepair(t, api.RepairRequest{}, third, all[0]); r.Equal != 64 {
			t.Errorf("when it is back: %+v", r)
		}
	})
}

func TestInvalidRepairRequests(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		n := startWith(t, withDefaults)
		for _, b := range []int{-1, 64} {
			if code, text := post(t, n, "/v1/repair", api.RepairRequest{Bucket: &b}, nil); code != 400 || !strings.Contains(text, "must be from 0 to 63") {
				t.Errorf("bucket %d: %d %s", b, code, text)
			}
		}
		for path, want := range map[string]string{"/v1/repair": `"id": ""`, "/v1/repair?id=xyz": "invalid repair ID", "/v1/repair?id=17": "has a record of repair"} {
			resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + path)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close() // The body was read in full
			if err != nil || !strings.Contains(string(b), want) {
				t.Errorf("%s: %d %s", path, resp.StatusCode, b)
			}
		}
		for until := time.Now().Add(testTimeout); time.Now().Before(until); { // Eventually a request overlaps a running repair
			code, text := post(t, n, "/v1/repair", api.RepairRequest{}, nil)
			if code == 200 {
				continue
			}
			if code != 409 || !strings.Contains(text, "already running") {
				t.Errorf("%d %s", code, text)
			}
			return
		}
		t.Error("concurrent repairs were never rejected")
	})
}
