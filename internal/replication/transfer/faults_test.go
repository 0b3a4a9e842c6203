package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// faultyThrottle sets no limit, but fails the wait that its faults select.
type faultyThrottle struct {
	latencyRecorder
	faults *faults
}

func (f *faultyThrottle) Wait(context.Context, int) error { return f.faults.hit("Throttle", 1) }

var requestNames = map[bucketrpc.Kind]string{
	bucketrpc.MsgLevelDigests:       "MsgLevelDigests",
	bucketrpc.MsgTransfer:           "MsgTransfer",
	bucketrpc.MsgTransferCompressed: "MsgTransfer",
	bucketrpc.MsgMinBallot:          "MsgMinBallot",
	bucketrpc.MsgWatermark:          "MsgWatermark",
}

// faultyTransfer is a migration of bucket 0 that needs bulk copies, rounds and copies after the rounds.
type faultyTransfer struct {
	*scriptedCluster
	keys     []string
	bounds   purge.Bounds
	onTarget func(*exchange) // Called for the request that the faults select
}

// withFaultyTransfer gives node 1 n chosen and n unchosen records. Node 4 has an older version of the first. The
// first round of the last key proposes its value again, and node 4 misses that proposal.
func withFaultyTransfer(
	t *testing.T, n int, value string, bounds purge.Bounds, test func(*testing.T, *faultyTransfer),
) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		f := &faultyTransfer{scriptedCluster: c, bounds: bounds}
		for i := range 2 * n {
			f.keys = append(f.keys, c.keyInLeaf(i))
			if c.store(t, f.keys[i], value, 20, 1); i < n {
				c.store(t, f.keys[i], value, 20, 2)
			}
		}
		c.store(t, f.keys[0], "old", 10, 4)
		if err := c.Nodes[0].Local.RaiseBounds(0, bounds); err != nil {
			t.Fatal(err)
		}
		c.migrate(t)
		c.sender.Throttle = &faultyThrottle{faults: &c.faults}
		c.sender.EnsureReplicated = func(keys [][]byte) error {
			err, last := c.hit("Round", 1), f.keys[2*n-1]
			if err == nil && string(keys[len(keys)-1]) == last && c.has(1, last, 20) {
				c.store(t, last, value, 25, 1, 2)
			}
			return err
		}
		intercept(c.sender, func(x *exchange) {
			if c.hit(requestNames[x.kind], x.to) != nil {
				f.onTarget(x)
			}
		})
		c.arm(call{})
		test(t, f)
	})
}

// checkComplete fails the test unless the bucket is transferred, and the new replica has all its records and bounds.
func (f *faultyTransfer) checkComplete(t *testing.T, when string) {
	t.Helper()
	lacksKey := slices.ContainsFunc(f.keys, func(key string) bool {
		return !f.has(4, key, f.StoredRecord(t, f.Nodes[0], key).Ballot)
	})
	if _, ok := transferred(f.sender, 0); !ok || lacksKey || f.Nodes[3].Local.Bounds(0) != f.bounds {
		t.Errorf("%s: transferred is %t, a key is missing is %t, and the bounds are %+v",
			when, ok, lacksKey, f.Nodes[3].Local.Bounds(0))
	}
}

// listCalls returns the calls of a transfer without faults.
func listCalls(t *testing.T, n int, value string, bounds purge.Bounds) (calls []call) {
	withFaultyTransfer(t, n, value, bounds, func(t *testing.T, f *faultyTransfer) {
		f.sender.Pass(t.Context())
		calls = slices.DeleteFunc(f.calls(), func(c call) bool { return c.op == "Write" && c.node != 4 }) // A round's
		f.checkComplete(t, "without faults")
	})
	return calls
}

var distortions = map[string]func(*exchange){
	"lost":      func(x *exchange) { x.response, x.err = nil, errInjected },
	"fenced":    func(x *exchange) { x.response = []byte{byte(bucketrpc.StatusFenced)} },
	"truncated": func(x *exchange) { x.response = x.response[:len(x.response)-1] },
}

// Each call of a transfer fails in turn. The transfer then fails too, unless it can do without that node. It is
// reported, counts as no progress, and succeeds when it is retried.
func TestTransferReportsEveryFailure(t *testing.T) {
	bounds := purge.Bounds{MinBallot: 5, Watermark: kv.Watermark{Counter: 7, Seat: 3}}
	calls := listCalls(t, 1, "v", bounds)
	// Digests describe durable data. The bulk copy, both rounds and the last copy wait for the throttle.
	for _, want := range []call{{"Sync", 1, 1}, {"Sync", 2, 1}, {"Sync", 4, 1}, {"Throttle", 1, 4}} {
		if !slices.Contains(calls, want) {
			t.Errorf("the transfer has no %v", want)
		}
	}
	for _, target := range calls {
		isBoundsCall := strings.HasSuffix(target.op, "MinBallot") || target.op == "MsgWatermark"
		isTolerated := target.node == 3 || (target.node == 2 && isBoundsCall)
		for name, distort := range distortions {
			if name != "lost" && (target.node != 4 || !strings.HasPrefix(target.op, "Msg")) {
				continue
			}
			withFaultyTransfer(t, 1, "v", bounds, func(t *testing.T, f *faultyTransfer) {
				var inFlight, sent []byte
				f.onTarget = func(x *exchange) {
					if distort(x); x.err != nil {
						inFlight, sent = x.request, bytes.Clone(x.request)
					}
				}
				f.arm(target)
				err := persistentFailure(t.Context(), f.sender, retries.Migration)
				_, ok := transferred(f.sender, 0)
				if ok != isTolerated || (err == nil) != ok || (f.sender.TransferredBytes() > 0) != ok {
					t.Errorf("%v, %s: transferred is %t, with %d bytes and error %v",
						target, name, ok, f.sender.TransferredBytes(), err)
				}
				time.Sleep(transfer.MaxRetryInterval)
				f.sender.Pass(t.Context())
				f.checkComplete(t, target.String())
				if !bytes.Equal(inFlight, sent) {
					t.Errorf("%v: the request has changed after its failure", target)
				}
			})
		}
	}
}

// A later message that succeeds must not hide the failure of an earlier one. The failed request may still be in
// flight, so its buffer must not be reused.
func TestLargeTransferReportsEveryFailure(t *testing.T) {
	value := strings.Repeat("v", transfer.MaxRoundBytes/2)
	calls := listCalls(t, 3, value, purge.Bounds{})
	if !slices.Contains(calls, call{"MsgTransfer", 4, 6}) {
		t.Errorf("got calls %v, want one message for each large record", calls)
	}
	for _, target := range calls {
		if target.op != "MsgTransfer" && target.op != "Round" {
			continue
		}
		withFaultyTransfer(t, 3, value, purge.Bounds{}, func(t *testing.T, f *faultyTransfer) {
			var inFlight, sent []byte
			f.onTarget = func(x *exchange) { x.err, inFlight, sent = errInjected, x.request, bytes.Clone(x.request) }
			f.arm(target)
			if err := persistentFailure(t.Context(), f.sender, retries.Migration); !errors.Is(err, errInjected) {
				t.Errorf("%v: got error %v", target, err)
			}
			if target == (call{"MsgTransfer", 4, 1}) {
				time.Sleep(transfer.MaxRetryInterval)
				f.sender.Pass(t.Context())
			}
			if !bytes.Equal(inFlight, sent) {
				t.Errorf("%v: the request has changed after its failure", target)
			}
		})
	}
}

// An interruption after any request leaves the bucket untransferred, unless the new replica has it all by then.
// Progress never carries over to the next migration.
func TestInterruptedTransfer(t *testing.T) {
	for _, target := range listCalls(t, 1, "v", purge.Bounds{}) {
		if target.node != 4 || !strings.HasPrefix(target.op, "Msg") {
			continue
		}
		for _, event := range []string{"shutdown", "new replica is down", "new migration"} {
			withFaultyTransfer(t, 1, "v", purge.Bounds{}, func(t *testing.T, f *faultyTransfer) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				f.onTarget = func(*exchange) {
					time.Sleep(time.Millisecond) // The concurrent requests to other nodes finish first
					switch event {
					case "shutdown":
						cancel()
					case "new replica is down":
						f.Nodes[3].Unreachable.Store(true)
					default:
						f.migrate(t)
					}
				}
				f.arm(target)
				f.sender.Pass(ctx)
				if _, ok := transferred(f.sender, 0); ok && event == "new migration" {
					t.Errorf("%v: the new migration counts as transferred", target)
				} else if ok {
					f.checkComplete(t, event+" after "+target.String())
				}
			})
		}
	}
}

// A pass schedules a transfer under one topology, and the transfer starts under a later one.
func TestOutdatedTransferDoesNotStart(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *faultyTransfer){
		"new migration": func(t *testing.T, f *faultyTransfer) { f.migrate(t) },
		"paused":        func(t *testing.T, f *faultyTransfer) { f.pause(t) },
		"no longer a replica": func(t *testing.T, f *faultyTransfer) {
			f.change(t, func(top *topology.Topology) { top.ReplicaSets[0].Replicas = seats{lostSeat, 2, 3} })
		},
		"not joining": func(t *testing.T, f *faultyTransfer) {
			f.change(t, func(top *topology.Topology) { top.ReplicaSets[0].Joining = nil })
		},
	} {
		withFaultyTransfer(t, 1, "v", purge.Bounds{MinBallot: 5}, func(t *testing.T, f *faultyTransfer) {
			startEpoch := f.View().Route(0).ChangedEpoch
			change(t, f)
			err := f.sender.Transfer(t.Context(), 0, startEpoch, false /* onlyBounds */)
			if name == "new migration" && errors.Is(err, transfer.ErrStopped) {
				err = f.sender.Transfer(t.Context(), 0, startEpoch, true /* onlyBounds */)
			}
			if !errors.Is(err, transfer.ErrStopped) || f.Requests.Load() > 0 {
				t.Errorf("%s: got error %v after %d requests", name, err, f.Requests.Load())
			}
		})
	}
}

// A sender that waits for the operator's rate limit stops with the job. The bytes that it has not sent do not delay
// the job when that resumes.
func TestPauseRefundsRateLimit(t *testing.T) {
	const rate = 1000
	withFaultyTransfer(t, 1, strings.Repeat("v", 100*rate), purge.Bounds{}, func(t *testing.T, f *faultyTransfer) {
		f.change(t, func(top *topology.Topology) { top.Throttle = rate })
		startEpoch := f.View().Route(0).ChangedEpoch
		time.AfterFunc(time.Second, func() { f.pause(t) })
		if err := f.sender.Transfer(t.Context(), 0, startEpoch, false); !errors.Is(err, transfer.ErrStopped) {
			t.Errorf("got error %v after a pause", err)
		}
		f.change(t, func(top *topology.Topology) { top.Job = nil })
		for _, key := range f.keys {
			f.store(t, key, "short", 30, 1, 2)
		}
		start := time.Now()
		if err := f.sender.Transfer(t.Context(), 0, startEpoch, false); err != nil || time.Since(start) > time.Second {
			t.Errorf("two short records took %v; error %v", time.Since(start), err)
		}
	})
}

// The sender cannot verify a record that is corrupt after its round. It leaves the key to the restorer.
func TestRecordThatIsCorruptAfterRoundIsNotSent(t *testing.T) {
	withFaultyTransfer(t, 2, "v", purge.Bounds{}, func(t *testing.T, f *faultyTransfer) {
		f.sender.EnsureReplicated = func([][]byte) error {
			f.engine(1).corruptKey = f.keys[2]
			return nil
		}
		f.sender.Pass(t.Context())
		if _, ok := transferred(f.sender, 0); ok || !f.has(4, f.keys[2], 0) || !f.has(4, f.keys[3], 20) {
			t.Errorf("transferred is %t, or the wrong records were sent", ok)
		}
	})
}

// Equal digests prove nothing about a corrupt record that the tree has omitted in the meantime.
func TestCorruptionDuringComparisonFailsTransfer(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		c.migrate(t)
		intercept(c.sender, func(x *exchange) {
			if x.to == 4 {
				time.Sleep(time.Millisecond) // The sender has taken its own digests by then
				c.corruptAndRebuild(t, c.keyInLeaf(0))
			}
		})
		if err := persistentFailure(t.Context(), c.sender, retries.Migration); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("got error %v", err)
		}
	})
}

// A sender that leaves the replica set cannot do without its own digests either.
func TestLeavingSenderNeedsItsOwnDigests(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		c.store(t, c.keyInLeaf(0), "v", 20, 1, 2, 3, 4)
		c.place(t, 0, seats{1, 2, 3}, seats{2, 3, 4})
		c.arm(call{"Sync", 1, 1})
		if err := persistentFailure(t.Context(), c.sender, retries.Migration); !errors.Is(err, errInjected) {
			t.Errorf("got error %v", err)
		}
	})
}

// A throttled sender stops when another migration replaces its own, and sends nothing more.
func TestThrottledSenderStopsWithItsMigration(t *testing.T) {
	withFaultyTransfer(t, 1, "v", purge.Bounds{}, func(t *testing.T, f *faultyTransfer) {
		f.sender.Throttle = new(blockingThrottle)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() { f.migrate(t) })
		err := f.sender.Transfer(ctx, 0, f.View().Route(0).ChangedEpoch, false /* onlyBounds */)
		if !errors.Is(err, transfer.ErrStopped) || slices.Contains(f.calls(), call{"MsgTransfer", 4, 1}) {
			t.Errorf("got error %v after calls %v", err, f.calls())
		}
	})
}
