package gateway

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
)

// fakeNetwork is a Network on which every address belongs to node 1.
type fakeNetwork struct{ *peertest.Network }

func (fakeNetwork) Discover(context.Context, string) (kv.NodeID, error) { return 1, nil }

// newFakeConfig returns the settings of a gateway whose Network leads to a cluster of one node.
func newFakeConfig(t *testing.T) Config {
	t.Helper()
	top := topology.New(7, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	server := gatewaylink.NewServer(gatewaylink.ServerConfig{
		UpdateSince: func(known json.RawMessage) (json.RawMessage, error) {
			if len(known) > 0 {
				return nil, nil
			}
			return json.Marshal(map[string][]byte{"whole": top.Encode()})
		},
		MemberAddrs: func() map[string]string { return nil },
		OnReport:    func(kv.NodeID, *api.GatewayMessage) api.GatewayReply { return api.GatewayReply{} },
		Clock:       clock.New(systemTime, slog.New(slog.DiscardHandler)),
	})
	t.Cleanup(server.Close)
	cfg := DefaultConfig()
	cfg.Join = []string{"127.0.0.1:1"} // fakeNetwork does not dial it
	cfg.Listen = "127.0.0.1:0"
	cfg.HTTP = ""
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Network = func(kv.NodeID) Network {
		return fakeNetwork{peertest.New(peertest.Node{Serve: server.Serve}, 1)}
	}
	return cfg
}

// A gateway with Config.Network has no transport.
func TestStatusWithoutTransportWhileSearching(t *testing.T) {
	gw := newGateway(newFakeConfig(t))
	if err := gw.openWatcher(); err != nil {
		t.Fatal(err)
	}
	if reason := gw.notReadyReason(); !strings.Contains(reason, "looking for the cluster") {
		t.Errorf("got the reason %q, want the search for the cluster", reason)
	}
}

func TestStatusWithoutTransportWhileServing(t *testing.T) {
	gw, err := Start(t.Context(), newFakeConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := gw.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	if s := gw.status(); !s.Ready || s.LacksQuorum {
		t.Errorf("Ready is %v and LacksQuorum is %v, want a ready gateway with a quorum", s.Ready, s.LacksQuorum)
	}
}
