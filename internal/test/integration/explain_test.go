package integration_test

import (
	"encoding/json"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

func TestExplainShowsVersionsOfAlwaysWritableKeys(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		a := startMember(t, node.StoreMemory, t.TempDir())
		b := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		awaitSettled(t, 3, a, b, c)
		setCartQuorum(t, a, 1, 1)
		dial(t, a).set("cart:7", "hello")
		runRepair(t, api.RepairRequest{}, a, b, c)
		resp, err := httpClient(t).Get("http://" + b.HTTPAddr().String() + "/v1/explain?key=cart:7")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var e api.Explanation
		if err := json.NewDecoder(resp.Body).Decode(&e); err != nil || !e.AlwaysWritable || len(e.States) != 3 {
			t.Fatalf("%+v, %v", e, err)
		}
		for _, h := range e.States {
			if !h.Exists || h.Size != 5 || len(h.Versions) != 1 || h.Versions[0].Size != 5 || h.Versions[0].ID != h.Ballot {
				t.Errorf("replica holds %+v", h)
			}
		}
	})
}
