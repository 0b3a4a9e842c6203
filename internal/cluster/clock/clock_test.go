package clock_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/clock"
	"unkai/internal/core/kv"
)

// process is a node or gateway whose system clock is wrong by skew.
type process struct {
	*clock.Clock
	skew time.Duration
	log  bytes.Buffer
}

func newProcess(skew time.Duration) *process {
	p := &process{skew: skew}
	p.Clock = clock.New(func() int64 { return time.Now().Add(p.skew).UnixMilli() }, slog.New(slog.NewTextHandler(&p.log, nil)))
	return p
}

func newNode(skew time.Duration, self kv.NodeID, members int) *process {
	p := newProcess(skew)
	var ids []kv.NodeID
	for i := range members {
		ids = append(ids, kv.NodeID(i+1))
	}
	p.SetMembers(self, ids)
	return p
}

func (p *process) measurePeer(id kv.NodeID, other *process) {
	p.RecordReply(id, p.Monotonic(), other.Read())
}

func (p *process) checkBounds(t *testing.T, earliest, latest time.Duration) {
	t.Helper()
	now := time.Now().UnixMilli()
	if e, l := p.Earliest()-now, p.Now()-now; e != earliest.Milliseconds() || l != latest.Milliseconds() {
		t.Errorf("the time is off by %d to %d ms, want %v to %v", e, l, earliest, latest)
	}
}

func TestColdStartWithAWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wrong := newNode(time.Hour, 1, 3)
		if got := wrong.Earliest(); got != 1 {
			t.Errorf("an unverified clock expires keys up to %d", got)
		}
		wrong.measurePeer(2, newNode(0, 2, 3))
		wrong.checkBounds(t, 0, time.Hour)
		time.Sleep(10 * time.Second)
		wrong.Update()
		if s := wrong.Status(); s.Verified || !strings.Contains(s.Problem, "no majority") || !strings.Contains(wrong.log.String(), "no majority") {
			t.Errorf("status %+v, log %s", s, &wrong.log)
		}
		wrong.measurePeer(3, newNode(0, 3, 3))
		wrong.checkBounds(t, 0, 0)

		time.Sleep(24 * time.Hour) // partitioned
		wrong.Update()
		wrong.checkBounds(t, 0, 0)
		if s := wrong.Status(); !s.Verified || s.Offset != 3600 || strings.Count(wrong.log.String(), "system clock differs") != 1 {
			t.Errorf("status %+v, log %s", s, &wrong.log)
		}
	})
}

func TestLargeClusterIsSurveyedOnlyWhileAClockDisagrees(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		founder, node, remote := newNode(0, 1, 1), newNode(0, 2, 50), newNode(0, 3, 50)
		if !node.NeedsMajority() {
			t.Error("an unverified node does not survey the cluster")
		}
		node.measurePeer(1, founder)
		remote.measurePeer(1, founder)
		if node.NeedsMajority() {
			t.Error("a verified node surveys the cluster")
		}
		node.skew = time.Hour
		node.Update()
		node.checkBounds(t, 0, 0)
		if !node.NeedsMajority() {
			t.Error("a node whose clock jumped does not survey the cluster")
		}
		remote.RecordRequest(2, node.Read())
		if s := remote.Status(); len(s.SkewedPeers) != 1 || s.SkewedPeers[0].Offset != 3600 {
			t.Errorf("a surveyed node reports %+v", s)
		}
	})
}

func TestGatewayAllowsForTheTimeARequestWasHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, gateway := newNode(0, 1, 1), newProcess(-time.Hour)
		sent := gateway.Monotonic()
		time.Sleep(30 * time.Second)
		if gateway.SyncToNode(sent, 90_000, node.Read()) {
			t.Error("a reply that was held for longer than the gateway waited is accepted")
		}
		if !gateway.SyncToNode(sent, 30_000, node.Read()) {
			t.Error("the measurement is not precise")
		}
		gateway.skew = time.Hour
		gateway.Update()
		gateway.checkBounds(t, 0, 0)
		if s := gateway.Status(); !strings.Contains(s.Problem, "1h0m0s ahead") {
			t.Errorf("status %+v", s)
		}
	})
}
