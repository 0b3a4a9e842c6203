package recovery

import (
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

// The first loss of hints survives restarts until an operator acknowledges it.
func TestHintLossLastsUntilAcknowledged(t *testing.T) {
	file := sharedDir.HintLossFile()
	t.Cleanup(func() { must(t, os.RemoveAll(string(file))) })
	top := newTopology(t, func(top *topology.Topology) { top.DataLoss.Lost.Add(3) })
	n := newNode(t, 1, top, state{}).addPeers(2)
	loss := OpenHintLoss(file, n.cfg.Log)
	loss.RegisterHandler(n.peers[2].Endpoint)
	expect := func(want string) {
		t.Helper()
		if reopened := OpenHintLoss(file, n.cfg.Log); loss.Reason() != want || reopened.Reason() != want {
			t.Fatalf("the reason is %q, and %q after a restart; want %q", loss.Reason(), reopened.Reason(), want)
		}
	}
	expect("")
	must(t, errors.Join(loss.Record("first"), loss.Record("second")))
	expect("first")

	n.members.faults = api.ClusterFaults{2: {HintLoss: "first"}, 3: {CorruptKeys: 1}} // Node 3 is down.
	n.network.failingCalls.Store(1)
	_, err := operatorOf(n, nil).AcknowledgeLoss(t.Context())
	checkError(t, err, "acknowledge the lost hints")
	expect("first")
	if n.members.top != top {
		t.Error("a failed acknowledgment has changed the topology")
	}
	got, err := operatorOf(n, nil).AcknowledgeLoss(t.Context())
	must(t, err)
	expect("")
	if !slices.Equal(got.Hints, []api.HintLoss{{Node: "0000000000000002", Reason: "first"}}) {
		t.Errorf("the acknowledgment returned %+v", got)
	}

	// A directory in the file's place makes every access fail.
	must(t, os.MkdirAll(string(file)+"/obstacle", 0o700))
	checkError(t, loss.Record("third"), "record the loss of hints")
	unreadable := OpenHintLoss(file, n.cfg.Log)
	unreadable.RegisterHandler(n.cfg.RPC)
	_, err = acknowledgeHintLossMethod.Call(t.Context(), n.cfg.RPC, 1, rpc.Empty{})
	if err == nil || loss.Reason() != "" || !strings.Contains(unreadable.Reason(), string(file)) {
		t.Errorf("got %v and the reasons %q and %q", err, loss.Reason(), unreadable.Reason())
	}
}

// Concurrent losses and acknowledgments leave the same reason in memory and on disk.
func TestConcurrentHintLosses(t *testing.T) {
	file, n := sharedDir.HintLossFile(), newNode(t, 1, nil, state{})
	t.Cleanup(func() { must(t, file.Remove()) })
	loss := OpenHintLoss(file, n.cfg.Log)
	loss.RegisterHandler(n.cfg.RPC)
	var wg sync.WaitGroup
	var errs [5]error
	for i, reason := range []string{"a", "b", "c", "d"} {
		wg.Go(func() { errs[i] = loss.Record(reason) })
	}
	wg.Go(func() { _, errs[4] = acknowledgeHintLossMethod.Call(t.Context(), n.cfg.RPC, 1, rpc.Empty{}) })
	wg.Wait()
	must(t, errors.Join(errs[:]...))
	if saved := OpenHintLoss(file, n.cfg.Log).Reason(); saved != loss.Reason() {
		t.Errorf("the reason is %q, but the file has %q", loss.Reason(), saved)
	}
}
