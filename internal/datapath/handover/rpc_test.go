package handover

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

type responderFunc func(reply []byte, isRejected bool)

func (f responderFunc) SendResponse(_ *peer.Request, reply []byte, isRejected bool) {
	f(reply, isRejected)
}

// A table rejects a truncated request and an unknown bucket. It ignores the bytes that a later release may append.
func TestServeRejectsMalformedRequests(t *testing.T) {
	table := newCluster(t).tables[1]
	check := func(body []byte, want bool) {
		var got []bool
		respond := responderFunc(func(_ []byte, isRejected bool) { got = append(got, isRejected) })
		if table.Serve(peer.NewRequest(2, peer.MsgHandover, body, respond)); !slices.Equal(got, []bool{want}) {
			t.Errorf("request %x: got the rejections %v, want %t", body, got, want)
		}
	}
	valid := message{bucket: 15, scope: scope{5, "home"}}.encode()
	for n := range valid {
		check(valid[:n], true)
	}
	check(message{bucket: 16}.encode(), true)
	check(valid, false)
	check(append(valid, 1), false)
}

// connectingNetwork reaches the other nodes from a given time on.
type connectingNetwork struct {
	peer.Network
	connectsAt time.Time
}

func (n connectingNetwork) IsAlive(kv.NodeID) bool { return !time.Now().Before(n.connectsAt) }

// A node grants no permit before it could request that permit back, unless it is stopping or the wait times out.
func TestGrantWaitsForConnectionToRequester(t *testing.T) {
	for _, tc := range []struct {
		connectsAfter, want time.Duration
		isClosed            bool
	}{
		{0, 0, false},
		{3 * pollInterval, 3 * pollInterval, false},
		{time.Hour, time.Second, false},
		{time.Hour, 0, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			table, start := newCluster(t).tables[1], time.Now()
			table.cfg.Network = connectingNetwork{connectsAt: start.Add(tc.connectsAfter)}
			if tc.isClosed {
				table.Close(t.Context())
			}
			var grantedAfter atomic.Int64
			grantedAfter.Store(-1)
			respond := responderFunc(func([]byte, bool) { grantedAfter.Store(int64(time.Since(start))) })
			table.Serve(peer.NewRequest(2, peer.MsgHandover, message{}.encode(), respond))
			time.Sleep(2 * time.Second)
			if got := time.Duration(grantedAfter.Load()); got != tc.want {
				t.Errorf("%+v: the permit was granted after %v", tc, got)
			}
		})
	}
}

// A node adopts the counter of a permit, unless that would use up its ballots.
func TestPeerCounterComesOnlyFromValidPermits(t *testing.T) {
	for _, tc := range []struct {
		counter, want uint64
		err           error
	}{
		{register.MaxSharedCounter, register.MaxSharedCounter, nil},
		{register.MaxSharedCounter + 1, 0, nil},
		{7, 0, &peer.RemoteError{}},
	} {
		c := newCluster(t)
		c.startRound(1)
		request := c.tables[1].buckets[0].claims[0].permits[0].request
		request.Reply, request.Err = encodeGrant(tc.counter), tc.err
		if request.CallDone(&request.Call); c.tables[1].PeerCounter(0) != tc.want {
			t.Errorf("%+v: got the counter %d", tc, c.tables[1].PeerCounter(0))
		}
	}
}

// The timeout grows with the distance. It is short only for an optional node that has taken the turn while it was slow.
func TestTimeoutOfRequest(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	for flags := range 8 {
		wasSlow, isSlow, isBusy := flags&1 != 0, flags&2 != 0, flags&4 != 0
		c := newCluster(t)
		c.tables[2].cfg.Network = endpoint{peertest.New(peertest.Node{RoundTrip: roundTrip}, 3), c, 2}
		c.slow[2][1] = wasSlow
		c.expectRunning(c.startRound(1), true)
		c.slow[2][1], c.busy[1] = isSlow, isBusy
		c.startRound(2)
		want := time.Second
		if wasSlow && isSlow && !isBusy {
			want /= slowTimeoutDivisor
		}
		if want += timeoutRoundTrips * roundTrip; c.timeouts[1] != want {
			t.Errorf("flags %03b: got %v, want %v", flags, c.timeouts[1], want)
		}
	}
}

// The timeout of a request to a former replica includes the distance to that node.
func TestTimeoutCoversFormerReplica(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	c := newCluster(t)
	c.tables[1].cfg.Network = endpoint{peertest.New(peertest.Node{RoundTrip: roundTrip}, 3), c, 1}
	c.tables[1].buckets[0].observeRoute(routeOf(1, 2, 3))
	c.route = routeOf(1)
	c.startRound(1)
	if want := time.Second + timeoutRoundTrips*roundTrip; c.timeouts[3] != want {
		t.Errorf("got %v, want %v", c.timeouts[3], want)
	}
	if c.deliverAll(); c.calls != 2 {
		t.Errorf("got %d requests, want one to each former replica", c.calls)
	}
}

func FuzzMessage(f *testing.F) {
	f.Add(message{bucket: 3, ticket: ticket{9, 1}, scope: scope{5, "a"}}.encode())
	f.Fuzz(func(t *testing.T, body []byte) {
		m, ok := decodeMessage(1, body)
		if again, _ := decodeMessage(1, m.encode()); ok && again != m {
			t.Errorf("got %+v, want %+v", again, m)
		}
	})
}
