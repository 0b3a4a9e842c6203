package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/s2"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
)

// request returns a request about bucket 0 in its current epoch.
func (c *scriptedCluster) request(kind bucketrpc.Kind, body ...byte) []byte {
	return append(bucketrpc.NewRequest(kind, 0, c.View().Route(0).Epoch), body...)
}

// transferBody returns the body of a MsgTransfer request with one record.
func transferBody(level byte, key string, record store.Record) []byte {
	return transfer.AppendRecord(wire.AppendU32([]byte{level}, 1), &store.Entry{Key: []byte(key), Record: record})
}

func valueAt(b kv.Ballot, epoch kv.Epoch) store.Record {
	return store.Record{Ballot: b, Epoch: epoch, Item: kv.Item{Value: []byte("v"), CAS: uint64(b)}}
}

// Each handler rejects a malformed request, and serves only a member's epoch.
func TestHandlersCheckRequest(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		records := transferBody(transfer.MaxLevel, c.keyInLeaf(0), valueAt(20, 1))
		bodies := map[bucketrpc.Kind][]byte{
			bucketrpc.MsgLevelDigests:       {merkle.MinDepth},
			bucketrpc.MsgTransfer:           records,
			bucketrpc.MsgTransferCompressed: s2.Encode(nil, records),
			bucketrpc.MsgMinBallot:          wire.AppendU64(nil, 5),
			bucketrpc.MsgWatermark:          wire.AppendU16(wire.AppendU64(nil, 5), 1),
		}
		oldEpoch := c.View().Route(0).Epoch
		c.place(t, 0, seats{1, 2}, seats{1, 4})
		for kind, body := range bodies {
			request := c.request(kind, body...)
			for i := range request {
				if _, err := c.Dispatch(4, request[:i]); err == nil {
					t.Errorf("kind %d was accepted with only %d bytes", kind, i)
				}
			}
			if _, err := c.Dispatch(4, append(request, 0)); err == nil {
				t.Errorf("kind %d was accepted with an extra byte", kind)
			}
			if _, err := bucketrpc.CheckResponse(c.Dispatch(4, request)); err != nil {
				t.Errorf("kind %d: %v", kind, err)
			}
			for to, request := range map[kv.NodeID][]byte{
				3: request,
				4: append(bucketrpc.NewRequest(kind, 0, oldEpoch), body...),
			} {
				if got, err := c.Dispatch(to, request); err != nil || got[0] != byte(bucketrpc.StatusFenced) {
					t.Errorf("kind %d on node %v: got %x, %v, want StatusFenced", kind, to, got, err)
				}
			}
		}
		for level, want := range map[byte]error{transfer.MaxLevel: nil, transfer.MaxLevel + 1: wire.ErrMalformed} {
			if _, err := c.Dispatch(4, c.request(bucketrpc.MsgLevelDigests, level)); !errors.Is(err, want) {
				t.Errorf("digests of level %d: got error %v, want %v", level, err, want)
			}
		}
	})
}

func TestTransferRequestChecksKeys(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		for length, want := range map[int]error{0: wire.ErrMalformed, 1: nil, 250: nil, 251: wire.ErrMalformed} {
			key := strings.Repeat("k", length)
			call := c.NewCall(key)
			header := bucketrpc.NewRequest(bucketrpc.MsgTransfer, call.Bucket, call.Epoch)
			_, err := c.Dispatch(4, append(header, transferBody(transfer.NoDigests, key, valueAt(20, 1))...))
			if !errors.Is(err, want) {
				t.Errorf("key of %d bytes: got error %v, want %v", length, err, want)
			}
		}
	})
}

func TestRequestsAboutManyBucketsCheckTheirLists(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		ref := bucketrpc.AppendBucketRef(nil, 15, 1)
		for _, kind := range []bucketrpc.Kind{bucketrpc.MsgPending, bucketrpc.MsgSummary} {
			for name, refs := range map[string][]byte{
				"longest":        bytes.Repeat(ref, bucketrpc.MaxBuckets),
				"too long":       bytes.Repeat(ref, bucketrpc.MaxBuckets+1),
				"no such bucket": bucketrpc.AppendBucketRef(nil, 16, 1),
				"truncated":      ref[:len(ref)-1],
			} {
				_, err := c.Dispatch(1, append([]byte{byte(kind)}, refs...))
				if errors.Is(err, wire.ErrMalformed) == (name == "longest") {
					t.Errorf("kind %d, %s: got error %v", kind, name, err)
				}
			}
		}
	})
}

func TestSummaryStatuses(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		c.RebuildTrees(t)
		c.place(t, 0, seats{1, 2}, seats{1, 4})
		c.Nodes[1].Replica = replica.New(c.Nodes[1].Engine, 2, c.View)
		epoch := c.View().Epoch
		for _, tc := range []struct {
			to    kv.NodeID
			epoch kv.Epoch
			want  bucketrpc.Status
		}{
			{4, epoch, bucketrpc.StatusOK},
			{4, epoch - 1, bucketrpc.StatusFenced},
			{3, epoch, bucketrpc.StatusFenced},
			{2, epoch, bucketrpc.StatusUnknown},
		} {
			got, err := c.Dispatch(tc.to, bucketrpc.NewRequest(bucketrpc.MsgSummary, 0, tc.epoch))
			if err != nil || bucketrpc.Status(got[0]) != tc.want {
				t.Errorf("%+v: got %x, %v", tc, got, err)
			}
		}
	})
}

// The receiver reports only the failures that the sender cannot find by comparing digests. It runs a round only
// for a rejected record of the migration's own epoch, which the sender's round would not rewrite.
func TestReceiverHandlesEachStateOfKey(t *testing.T) {
	for name, tc := range map[string]struct {
		stored, promised  kv.Ballot
		isFromMigration   bool
		isCorrupt         bool
		fault             string
		installed, rounds int64
		wantFailed        byte
		wantErr           error
	}{
		"absent":              {installed: 1},
		"older":               {stored: 10, isFromMigration: true, installed: 1},
		"newer":               {stored: 30, isFromMigration: true},
		"promised":            {promised: 30},
		"promised, migrating": {promised: 30, isFromMigration: true, rounds: 1},
		"round fails":         {promised: 30, isFromMigration: true, fault: "Round", rounds: 1, wantErr: errInjected},
		"fsync fails":         {promised: 30, isFromMigration: true, fault: "Sync", wantErr: errInjected},
		"corrupt":             {stored: 10, isCorrupt: true},
		"write fails":         {stored: 10, fault: "Write", wantFailed: 1},
	} {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			c.RebuildTrees(t)
			c.migrate(t)
			receiver, key, epoch := c.Nodes[3], c.keyInLeaf(0), c.View().Epoch
			if tc.stored != 0 {
				c.store(t, key, "v", tc.stored, 4)
			}
			if prepare := c.NewCall(key); tc.promised != 0 {
				prepare.Ballot = tc.promised
				receiver.Local.Prepare(prepare)
			}
			if tc.isCorrupt {
				c.engine(4).corruptKey = key
			}
			if !tc.isFromMigration && tc.stored == 0 {
				epoch--
			}
			receiver.EnsureReplicated = func([][]byte) error { return c.hit("Round", 4) }
			c.arm(call{tc.fault, 4, 1})
			got, err := c.Dispatch(4, c.request(bucketrpc.MsgTransfer, transferBody(0, key, valueAt(20, epoch))...))
			if !errors.Is(err, tc.wantErr) || got[1] != tc.wantFailed {
				t.Errorf("%s: got %x, %v", name, got, err)
			}
			installed, rounds := receiver.Counters.Installed.Load(), receiver.Counters.Rounds.Load()
			if installed != tc.installed || rounds != tc.rounds || c.has(4, key, 20) != (installed == 1) {
				t.Errorf("%s: got %d installed records and %d rounds", name, installed, rounds)
			}
		})
	}
}

// The response has the requested level, or the deepest one that the tree has.
func TestTransferResponseHasDigests(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		check := func(level byte, wantPrefix []byte, wantDigests int) {
			t.Helper()
			body := transferBody(level, c.keyInLeaf(0), valueAt(20, 1))
			got, err := c.Dispatch(4, c.request(bucketrpc.MsgTransfer, body...))
			if err != nil || !bytes.HasPrefix(got[2:], wantPrefix) || len(got[2:]) != len(wantPrefix)+8*wantDigests {
				t.Errorf("level %d: got %x, %v", level, got, err)
			}
		}
		check(0, []byte{transfer.NoDigests}, 0)
		c.RebuildTrees(t)
		check(transfer.NoDigests, nil, 0)
		check(0, []byte{0, 1, 0, 0, 0}, 1)
		check(transfer.MaxLevel, []byte{merkle.MinDepth, 8, 0, 0, 0}, 8)
		got, err := c.Dispatch(4, c.request(bucketrpc.MsgLevelDigests, 0))
		root := c.Nodes[3].Local.Trees.TreeInfo(0).Root
		if err != nil || !slices.Equal(got, wire.AppendU64([]byte{0, 0, 1, 0, 0, 0}, root)) {
			t.Errorf("the request for the root returned %x, %v", got, err)
		}
	})
}

// slowSnapshotEngine delays each snapshot.
type slowSnapshotEngine struct {
	store.Engine
	delay time.Duration
}

func (e slowSnapshotEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	time.Sleep(e.delay)
	return e.Engine.Snapshot(b)
}

// A request for digests waits for a running rebuild of the tree, but responds before the sender's call times out.
func TestDigestsRequestWaitsForRebuild(t *testing.T) {
	for delay, want := range map[time.Duration]error{
		10 * time.Millisecond: nil,
		3 * time.Second:       context.DeadlineExceeded,
	} {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			c.engine(4).Engine = slowSnapshotEngine{c.engine(4).Engine, delay}
			rebuilt := make(chan error)
			go func() { rebuilt <- c.Nodes[3].Local.Trees.RebuildTree(t.Context(), 0) }()
			synctest.Wait()
			if _, err := c.Dispatch(4, c.request(bucketrpc.MsgLevelDigests, 0)); !errors.Is(err, want) {
				t.Errorf("rebuild of %v: got error %v, want %v", delay, err, want)
			}
			if err := <-rebuilt; err != nil {
				t.Error(err)
			}
		})
	}
}
