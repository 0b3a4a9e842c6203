package node

import (
	"encoding/json"
	"reflect"
	"testing"

	"unkai"
	"unkai/internal/cluster/controller"
	"unkai/internal/core/topology"
	"unkai/internal/replication/throttle"
)

// What nodes of the first release say of themselves is understood, and said the same way.
func TestMessagesOfTheFirstRelease(t *testing.T) {
	for _, test := range []struct {
		recorded  string
		got, want any
	}{
		{
			`{"state":"FULL: it refuses growth","items":7,"bytes":300,"used":4096,"limit":8192,"full":true,"connections":2,"epoch":9,"store":"disk","sync":"always","listen":"127.0.0.1:11211","http":"off","away":[3]}`,
			&controller.NodeReport{}, &controller.NodeReport{
				NodeLoad: topology.NodeLoad{
					Bytes: 300, Used: 4096, Limit: 8192, Full: true, Clients: 2, Store: "disk", Sync: "always", Unreachable: []unkai.NodeID{3},
				},
				State: "FULL: it refuses growth", Items: 7, Epoch: 9, Listen: "127.0.0.1:11211", HTTP: "off",
			},
		},
		{`{"rate":1048576,"strain":1.5,"slow":true,"told":2.5}`, &throttle.Report{}, &throttle.Report{Rate: 1 << 20, LatencyRatio: 1.5, SlowReceiver: true, ReportedRatio: 2.5}},
	} {
		if err := json.Unmarshal([]byte(test.recorded), test.got); err != nil || !reflect.DeepEqual(test.got, test.want) {
			t.Errorf("%s is taken for %+v: %v", test.recorded, test.got, err)
		}
		said, err := json.Marshal(test.want)
		if err != nil {
			t.Fatal(err)
		}
		var before, now map[string]any
		if err := json.Unmarshal([]byte(test.recorded), &before); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(said, &now); err != nil || !reflect.DeepEqual(before, now) {
			t.Errorf("%s was %s: %v", said, test.recorded, err)
		}
	}
}
