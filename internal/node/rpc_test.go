package node

import (
	"encoding/json"
	"reflect"
	"testing"

	"unkai/internal/cluster/controller"
	"unkai/internal/core/kv"
	"unkai/internal/replication/throttle"
)

// Reports decode from and encode to the JSON of the first release.
func TestReportsMatchFirstRelease(t *testing.T) {
	for _, test := range []struct {
		recorded  string
		got, want any
	}{
		{
			`{"state":"FULL: it refuses growth","items":7,"bytes":300,"used":4096,"limit":8192,"full":true,"connections":2,"epoch":9,"store":"disk","sync":"always","listen":"127.0.0.1:11211","http":"off","away":[3]}`,
			&controller.NodeReport{}, &controller.NodeReport{
				Bytes: 300, Used: 4096, Limit: 8192, Full: true, Clients: 2, Store: "disk", Sync: "always",
				Unreachable: []kv.NodeID{3},
				State:       "FULL: it refuses growth", Items: 7, Epoch: 9, Listen: "127.0.0.1:11211", HTTP: "off",
			},
		},
		{`{"rate":1048576,"strain":1.5,"slow":true,"told":2.5}`, &throttle.Report{}, &throttle.Report{Rate: 1 << 20, LatencyRatio: 1.5, SlowReceiver: true, ReportedRatio: 2.5}},
	} {
		if err := json.Unmarshal([]byte(test.recorded), test.got); err != nil || !reflect.DeepEqual(test.got, test.want) {
			t.Errorf("%s decoded to %+v: %v", test.recorded, test.got, err)
		}
		encoded, err := json.Marshal(test.want)
		if err != nil {
			t.Fatal(err)
		}
		var before, after map[string]any
		if err := json.Unmarshal([]byte(test.recorded), &before); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(encoded, &after); err != nil || !reflect.DeepEqual(before, after) {
			t.Errorf("got %s, want %s: %v", encoded, test.recorded, err)
		}
	}
}
