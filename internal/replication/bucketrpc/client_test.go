package bucketrpc

import (
	"context"
	"errors"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

var errInjected = errors.New("injected failure")

// recordingThrottle records the latencies of responses. Its Wait returns err.
type recordingThrottle struct {
	noThrottle
	err       error
	latencies []time.Duration
}

func (r *recordingThrottle) Wait(context.Context, int) error { return r.err }

func (r *recordingThrottle) RecordResponse(latency time.Duration, _ bool) {
	r.latencies = append(r.latencies, latency)
}

func TestCallCountsBytesUntilCanceled(t *testing.T) {
	c := &Client{Send: func(context.Context, kv.NodeID, []byte) ([]byte, error) { return []byte("response"), nil }}
	ctx, cancel := context.WithCancel(t.Context())
	if response, err := c.Call(ctx, 2, []byte("request")); string(response) != "response" || err != nil {
		t.Errorf("got %q, %v", response, err)
	}
	cancel()
	if _, err := c.Call(ctx, 2, []byte("request")); !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v after the cancellation", err)
	}
	if sent, received := c.Counters.BytesSent.Load(), c.Counters.BytesReceived.Load(); sent != 7 || received != 8 {
		t.Errorf("counted %d bytes sent and %d received, want 7 and 8", sent, received)
	}
}

func TestReplicateKeysReturnsErrorOfRounds(t *testing.T) {
	c := &Client{EnsureReplicated: func([][]byte) error { return errInjected }}
	if err := c.ReplicateKeys(nil); err != nil {
		t.Errorf("no keys: %v", err)
	}
	if err := c.ReplicateKeys(make([][]byte, 3)); !errors.Is(err, errInjected) || c.Counters.Rounds.Load() != 3 {
		t.Errorf("3 keys: got error %v and %d rounds", err, c.Counters.Rounds.Load())
	}
}

func TestSelectThrottle(t *testing.T) {
	ordinary, rebuild := &recordingThrottle{err: errInjected}, new(recordingThrottle)
	for name, tc := range map[string]struct {
		client                    *Client
		wantOrdinary, wantRebuild Throttle
	}{
		"none": {new(Client), noThrottle{}, noThrottle{}},
		"one":  {&Client{Throttle: ordinary}, ordinary, ordinary},
		"both": {&Client{Throttle: ordinary, RebuildThrottle: rebuild}, ordinary, rebuild},
	} {
		if tc.client.SelectThrottle(false) != tc.wantOrdinary || tc.client.SelectThrottle(true) != tc.wantRebuild {
			t.Errorf("%s: got the wrong throttle", name)
		}
		if err := tc.client.WaitForThrottle(t.Context(), 1); errors.Is(err, errInjected) != (name != "none") {
			t.Errorf("%s: WaitForThrottle returned %v", name, err)
		}
	}
}

// A call can have Installed set although its write has failed.
func TestRecordInstall(t *testing.T) {
	for _, tc := range []struct {
		status            replica.Status
		wasWritten        bool
		want              InstallResult
		installed, failed int64
	}{
		{replica.OK, true, Installed, 1, 0},
		{replica.OK, false, AlreadyStored, 0, 0},
		{replica.Rejected, false, InstallRejected, 0, 0},
		{replica.Fenced, false, InstallFailed, 0, 1},
		{replica.Failed, true, InstallFailed, 0, 1},
		{replica.Unknown, true, InstallFailed, 0, 1},
	} {
		var c Client
		got := c.RecordInstall(&replica.Call{Status: tc.status, Installed: tc.wasWritten})
		installed, failed := c.Counters.Installed.Load(), c.Counters.Failed.Load()
		if got != tc.want || installed != tc.installed || failed != tc.failed {
			t.Errorf("%+v: got result %d, %d installed and %d failed", tc, got, installed, failed)
		}
	}
}
