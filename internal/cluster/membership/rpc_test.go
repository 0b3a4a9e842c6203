package membership

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// A gateway can reach a node before the node is a member.
func TestFlushFailsBeforeJoining(t *testing.T) {
	if err := connectParts(Config{}).Flusher.Flush(topology.FlushScope{}, 0); !errors.Is(err, errNotMember) {
		t.Error(err)
	}
}

// Nodes of the first release send and understand these encodings.
func TestMessagesKeepTheirEncoding(t *testing.T) {
	for name, c := range map[string]struct {
		text    string
		value   any
		decoded any
	}{
		string(heartbeatMethod): {
			`{"epoch":5,"book":{"00000000000000a1":{"peer":"127.0.0.1:1","told":7}},"full":true,"run":9,"serves":true,"prospects":[{"node":"n","do":"replace","seconds":3}],"clients":4,"clock":{"system":0,"latest":0},"faults":{}}`,
			&heartbeat{
				Epoch: 5, AddressBook: map[string]datadir.Address{"00000000000000a1": {Peer: "127.0.0.1:1",
					AnnouncedAt: 7}}, StoreFull: true, BootID: 9, Serving: true,
				Forecasts: []api.Forecast{{Node: "n", Action: "replace", Seconds: 3}}, Clients: 4,
			}, &heartbeat{},
		},
	} {
		text, err := json.Marshal(c.value)
		if err != nil || string(text) != c.text {
			t.Errorf("%s: %s, want %s (%v)", name, text, c.text, err)
		}
		if err := json.Unmarshal([]byte(c.text), c.decoded); err != nil || !reflect.DeepEqual(c.decoded, c.value) {
			t.Errorf("%s: %+v, want %+v (%v)", name, c.decoded, c.value, err)
		}
	}
}
