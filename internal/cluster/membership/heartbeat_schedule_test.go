package membership

import (
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// Each round has few heartbeats at any cluster size, and every peer is eventually included.
func TestHeartbeatScheduleCoversAllPeers(t *testing.T) {
	for n := 1; n < 300; n++ {
		sentCount, fullCount := make([]int, n), make([]int, n)
		for round := range n {
			perRound := 0
			for i := range n {
				due, isFull := heartbeatDue(i, n, round)
				if due {
					sentCount[i]++
					perRound++
				}
				if isFull {
					fullCount[i]++
				}
			}
			if perRound != min(n, heartbeatsPerRound) {
				t.Fatalf("%d of %d peers get a heartbeat in one round", perRound, n)
			}
		}
		for i := range n {
			if sentCount[i] < min(n, 2*fullHeartbeatsPerRound) || fullCount[i] == 0 {
				t.Errorf("peer %d of %d gets %d heartbeats in %d rounds, %d of them full", i, n, sentCount[i], n, fullCount[i])
			}
		}
	}
}

// If all peers are due but slots are limited, the rotation still reaches each peer.
func TestRotationReachesAllPeers(t *testing.T) {
	for n := 1; n < 300; n++ {
		reached := map[int]bool{}
		for round := range (n + peer.MaxConcurrent - 1) / peer.MaxConcurrent {
			for k := range min(n, peer.MaxConcurrent) {
				reached[rotatedIndex(k, n, 7+round)] = true
			}
		}
		if len(reached) != n {
			t.Errorf("%d of %d others had a slot", len(reached), n)
		}
	}
}

// In a large cluster, the leader's forecasts reach every node before the previous ones expire.
func TestForecastsReachAllPeers(t *testing.T) {
	m, _ := newTestMember(t, 2)
	for _, n := range []int{16, 17, 255, 999} {
		others, reached := make([]kv.NodeID, n), map[kv.NodeID]bool{}
		for i := range others {
			others[i] = kv.NodeID(i + 1)
		}
		for round := range max(forecastRounds, n/(peer.MaxConcurrent-1)+1) {
			due := m.Heartbeater.planHeartbeats(others, 7+round, true)
			for _, c := range due[:min(len(due), peer.MaxConcurrent)] {
				reached[c.to] = true
			}
		}
		if len(reached) != n {
			t.Errorf("%d of %d peers received the forecasts", len(reached), n)
		}
	}
}

func TestUrgentStatusIsSentImmediately(t *testing.T) {
	m := connectParts(Config{})
	m.network.Network = peertest.New(peertest.Node{BootID: 12}, 2)
	h := new(heartbeat)
	expect := func(id kv.NodeID, want bool) {
		t.Helper()
		if got := m.needsStatus(id, h); got != want {
			t.Errorf("%+v: needsStatus = %v", h, got)
		}
	}
	sendTwice := func() { // twice, because a delayed response may overwrite the first
		t.Helper()
		for range 2 {
			expect(2, true)
			m.peers.recordSent(2, h.toSentStatus(12))
		}
	}
	expect(3, false) // unreachable
	sendTwice()
	expect(2, false)
	h.Clients, h.Epoch = 5, 7
	expect(2, false)
	h.Serving = true
	sendTwice()
	h.StoreFull = true
	sendTwice()
	expect(2, false)
	m.network.Network = peertest.New(peertest.Node{BootID: 13}, 2)
	expect(2, true) // the peer has restarted
	m.network.Network = peertest.New(peertest.Node{BootID: 12}, 2)
	h.Forecasts = []api.Forecast{{Node: "n"}}
	sendTwice()
	expect(2, true) // forecasts are sent in every round
}

func TestSearchesDoNotGrowWithTheCluster(t *testing.T) {
	for _, nodes := range []int{3, 16, 17, 256} {
		for round := 0; round < 300; round += searchRounds {
			searches := 0
			for id := range kv.NodeID(nodes) {
				if isSearchDue(id, nodes-2, nodes-1, round) {
					searches++
				}
				if !isSearchDue(id, 0, nodes-1, round) || isSearchDue(id, nodes-1, nodes-1, round) {
					t.Fatalf("of %d nodes, an isolated one must search, and one that reaches all must not", nodes)
				}
			}
			if searches == 0 || searches > maxSmallCluster {
				t.Fatalf("%d of %d nodes search for one member in round %d", searches, nodes, round)
			}
		}
	}
}

func TestImminentAttachIsNotBroadcast(t *testing.T) {
	for forecast, want := range map[api.Forecast]bool{
		{Action: "attach"}: false,
		{Action: "attach", BlockedReason: "a node is down"}: true,
		{Action: "replace"}: true,
	} {
		if got := (&heartbeat{Forecasts: []api.Forecast{forecast}}).needsBroadcast(); got != want {
			t.Errorf("%+v is broadcast: %v", forecast, got)
		}
	}
}
