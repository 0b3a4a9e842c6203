package transfer_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/transfer"
	"unkai/internal/test/peertest"
)

// Each key of node 1 has another combination of holders, and was accepted before or during the migration. The sender
// copies it without a round only if it predates the migration and a quorum of the current replicas has it. Coarse
// digests may cause more rounds, but no more direct copies.
func TestSenderHandlesEveryCombinationOfRecords(t *testing.T) {
	const level, keyCount = 5, 16
	for name, isCoarse := range map[string]func(transfers int) bool{
		"equal depths":           func(int) bool { return false },
		"coarse receiver":        func(int) bool { return true },
		"coarse after the first": func(transfers int) bool { return transfers > 0 },
	} {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			isOn := func(i int, id kv.NodeID) bool { return id == 1 || i&(1<<(id-2)) != 0 }
			isEarly := func(i int) bool { return i < keyCount/2 }
			var keys []string
			var size int64
			for i := range keyCount {
				if i == keyCount/2 {
					c.migrate(t)
				}
				keys = append(keys, c.keyAt("key", 0, level, 2*i+i%2))
				size += int64(len(keys[i]) + len("v"))
				for id := kv.NodeID(1); id <= 4; id++ {
					if isOn(i, id) {
						c.store(t, keys[i], "v", 20, id)
					}
				}
			}
			if err := c.Nodes[0].Local.Trees.RebuildTreeToDepth(t.Context(), 0, level); err != nil {
				t.Fatal(err)
			}
			var transfers atomic.Int64
			send := c.sender.Send
			c.sender.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				if to == 4 && request[0] == byte(bucketrpc.MsgTransfer) {
					transfers.Add(1)
				}
				if to == 4 && isCoarse(int(transfers.Load())) && request[bucketrpc.HeaderLen] != transfer.NoDigests {
					request[bucketrpc.HeaderLen] = level - 2
				}
				return send(ctx, to, request)
			}
			rounds := map[string]int{}
			c.sender.EnsureReplicated = func(batch [][]byte) error {
				for _, key := range batch {
					i := slices.Index(keys, string(key))
					isChosen := isEarly(i) && (isOn(i, 2) || isOn(i, 3))
					if rounds[keys[i]]++; rounds[keys[i]] == 1 && !isChosen && !isOn(i, 4) && c.has(4, keys[i], 20) {
						t.Errorf("%s: key %04b was sent before its round", name, i)
					}
				}
				return nil
			}
			c.sender.Pass(t.Context())

			var records, bytes int64
			for i, key := range keys {
				isChosen := isEarly(i) && (isOn(i, 2) || isOn(i, 3))
				differs := !isOn(i, 2) || !isOn(i, 4)
				needsRound := differs && !isChosen
				if !c.has(4, key, 20) || (needsRound && rounds[key] == 0) {
					t.Errorf("%s: key %04b is missing on node 4, or had no round", name, i)
				}
				if name == "equal depths" && rounds[key] != int(count(needsRound)) {
					t.Errorf("%s: key %04b had %d rounds", name, i, rounds[key])
				}
				records += count(differs)
				bytes += count(differs) * int64(len(key)+len("v"))
			}
			if got, ok := transferred(c.sender, 0); !ok || got != size {
				t.Errorf("%s: transferred is %t with size %d, want %d", name, ok, got, size)
			}
			gotRecords, gotBytes := c.sender.TransferredRecords(), c.sender.TransferredBytes()
			if name == "equal depths" && (gotRecords != records || gotBytes != bytes) {
				t.Errorf("counted %d records and %d bytes, want %d and %d", gotRecords, gotBytes, records, bytes)
			}
		})
	}
}

func count(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// Always-writable records need no proof that they are chosen, and keep their digests.
func TestAlwaysWritableRecordsAreSentDirectly(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		c.makeAlwaysWritable(t)
		c.migrate(t)
		entry := c.setOnFirstNode(t, c.keyAt("cart", 0, 0, 0), "v")
		c.sender.Pass(t.Context())
		got := c.StoredRecord(t, c.Nodes[3], string(entry.Key))
		if _, ok := transferred(c.sender, 0); !ok || c.sender.Counters.Rounds.Load() > 0 {
			t.Errorf("transferred is %t after %d rounds", ok, c.sender.Counters.Rounds.Load())
		}
		if fmt.Sprint(got) != fmt.Sprint(entry.Record) {
			t.Errorf("got %+v, want %+v", got, entry.Record)
		}
	})
}

// The states of a member of a joining set, in one bucket.
const (
	upToDate = iota
	lacksRecord
	lacksBounds
	lost
)

// The states of a node.
const (
	up = iota
	down
	unresponsive
)

// bucketCase describes a bucket that moves from nodes 1, 2 and 3 to nodes 3 and 4 and one other. Node 1 sends it.
// Nodes 1 and 2 have its record and its minimum ballot.
type bucketCase struct {
	isFirst bool      // Node 1 is the first replica
	stays   kv.NodeID // The other member of the joining set
	states  [5]int    // By node
}

func caseOf(b kv.Bucket) bucketCase {
	states := [5]int{3: int(b >> 2 & 3), 4: int(b >> 4)}
	return bucketCase{isFirst: b&1 != 0, stays: kv.NodeID(1 + b>>1&1), states: states}
}

func (bc bucketCase) replicaSet(epoch kv.Epoch) topology.ReplicaSet {
	third, fourth := kv.Seat(3), kv.Seat(4)
	if bc.states[3] == lost {
		third = lostSeat
	}
	if bc.states[4] == lost {
		fourth = lostSeat + 1
	}
	joining := seats{kv.Seat(bc.stays), third, fourth}
	set := topology.ReplicaSet{Epoch: epoch, Replicas: seats{2, 1, third}, Joining: joining}
	if bc.isFirst {
		set.Replicas = seats{1, 2, third}
	}
	return set
}

// want returns the reachable members of the joining set, and whether the transfer can finish without rounds.
func (bc bucketCase) want(nodes [5]int) (reachable []kv.NodeID, sendsRecord, finishes bool) {
	for _, id := range []kv.NodeID{bc.stays, 3, 4} {
		if nodes[id] == down || bc.states[id] == lost {
			continue
		}
		if nodes[id] == unresponsive {
			return nil, false, false
		}
		reachable = append(reachable, id)
		sendsRecord = sendsRecord || bc.states[id] == lacksRecord
	}
	isChosen := nodes[2] == up || (slices.Contains(reachable, 3) && bc.states[3] != lacksRecord)
	return reachable, sendsRecord, slices.Contains(reachable, 4) && len(reachable) >= 2 && (isChosen || !sendsRecord)
}

// A bucket is transferred exactly if its new replica, a quorum and all reachable members of the joining set have its
// records and bounds. The sender measures the bucket only if it is the first replica or has sent records.
func TestTransferNeedsQuorumAndNewReplica(t *testing.T) {
	const buckets = 64
	for nodes, minBallot := range map[[5]int]kv.Ballot{
		{}: 5, {2: down}: 5, {3: down}: 5, {3: unresponsive}: 5,
		// Without bounds, only the copy of the records can notice the missing nodes.
		{4: down}: 0, {2: down, 3: down}: 0, {4: unresponsive}: 0,
	} {
		withScriptedCluster(t, buckets, func(t *testing.T, c *scriptedCluster) {
			var keys [buckets]string
			for b := range kv.Bucket(buckets) {
				keys[b] = c.keyAt("key", b, 0, 0)
				for _, n := range c.Nodes {
					state := caseOf(b).states[n.ID]
					if state != lacksRecord {
						c.store(t, keys[b], "v", 20, n.ID)
					}
					if state != lacksBounds && n.Local.RaiseMinBallot(b, minBallot) != nil {
						t.Fatal("failed to raise the minimum ballot")
					}
				}
			}
			c.RebuildTrees(t)
			c.change(t, func(top *topology.Topology) {
				for b := range top.ReplicaSets {
					top.ReplicaSets[b] = caseOf(kv.Bucket(b)).replicaSet(top.Epoch)
				}
			})
			for _, n := range c.Nodes {
				n.Unreachable.Store(nodes[n.ID] == down)
				n.DropsBucketRPCs.Store(nodes[n.ID] == unresponsive)
			}
			c.disablePreferredSender()
			intercept(c.sender, func(x *exchange) {
				if x.to == 1 || nodes[x.to] == down {
					t.Errorf("nodes %v: node 1 has sent kind %d to node %v", nodes[1:], x.kind, x.to)
				}
			})
			c.sender.EnsureReplicated = func([][]byte) error { return errInjected }
			c.sender.Pass(t.Context())
			for b := range kv.Bucket(buckets) {
				bc := caseOf(b)
				reachable, sendsRecord, finishes := bc.want(nodes)
				size, ok := transferred(c.sender, b)
				if ok != finishes || (ok && (size > 0) != (bc.isFirst || sendsRecord)) {
					t.Errorf("nodes %v, %+v: transferred is %t with size %d", nodes[1:], bc, ok, size)
				}
				for _, id := range reachable {
					if ok && (!c.has(id, keys[b], 20) || c.Nodes[id-1].Local.MinBallot(b) != minBallot) {
						t.Errorf("nodes %v, %+v: node %v lacks the record or the bounds", nodes[1:], bc, id)
					}
				}
			}
		})
	}
}

// The bounds need the new replica and a quorum, like the records.
func TestBoundsNeedQuorumAndNewReplica(t *testing.T) {
	for failing := range 8 { // One bit for each of nodes 2, 3 and 4
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			if err := c.Nodes[0].Local.RaiseMinBallot(0, 5); err != nil {
				t.Fatal(err)
			}
			c.place(t, 0, seats{1, 2, 3}, seats{2, 3, 4})
			intercept(c.sender, func(x *exchange) {
				if x.kind == bucketrpc.MsgMinBallot && failing&(1<<(x.to-2)) != 0 {
					x.response = append(x.response, 0)
				}
			})
			c.sender.Pass(t.Context())
			if _, ok := transferred(c.sender, 0); ok != (failing < 0b011) {
				t.Errorf("failing nodes %03b: transferred is %t", failing, ok)
			}
		})
	}
}

// A second replica skips a bucket only on the basis of complete, durable trees of the current migration. The bucket
// is empty, so a missing tree has the same root as the others.
func TestEqualRootsMustBeValid(t *testing.T) {
	discardTree := func(id kv.NodeID) func(*testing.T, *scriptedCluster) {
		return func(_ *testing.T, c *scriptedCluster) {
			c.Nodes[id-1].Replica = replica.New(c.Nodes[id-1].Engine, id, c.View)
		}
	}
	failSync := func(id kv.NodeID) func(*testing.T, *scriptedCluster) {
		return func(_ *testing.T, c *scriptedCluster) { c.arm(call{"Sync", id, 1}) }
	}
	corrupt := func(t *testing.T, c *scriptedCluster) { c.corruptAndRebuild(t, c.keyInLeaf(0)) }
	restore := func(t *testing.T, c *scriptedCluster) { c.corruptAndRebuild(t, "") }
	pause := func(t *testing.T, c *scriptedCluster) { c.pause(t) }
	migrate := func(t *testing.T, c *scriptedCluster) { c.place(t, 0, seats{2, 1, 3}, seats{1, 2, 4}) }
	for name, tc := range map[string]struct {
		before func(*testing.T, *scriptedCluster)
		after  bucketrpc.Kind // The request after which change runs
		change func(*testing.T, *scriptedCluster)
	}{
		"valid":                 {},
		"no local tree":         {before: discardTree(1)},
		"no remote tree":        {before: discardTree(4)},
		"local fsync fails":     {before: failSync(1)},
		"remote fsync fails":    {before: failSync(4)},
		"corruption appears":    {after: bucketrpc.MsgSummary, change: corrupt},
		"corruption disappears": {before: corrupt, after: bucketrpc.MsgSummary, change: restore},
		"new migration":         {after: bucketrpc.MsgPending, change: migrate},
		"paused":                {after: bucketrpc.MsgSummary, change: pause},
	} {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			c.RebuildTrees(t)
			migrate(t, c)
			c.disablePreferredSender()
			if tc.before != nil {
				tc.before(t, c)
			}
			intercept(c.sender, func(x *exchange) {
				if x.kind == tc.after && x.to == 2 {
					tc.change(t, c)
				}
				if x.kind == bucketrpc.MsgLevelDigests { // Only the roots can finish the transfer
					x.err = errInjected
				}
			})
			c.sender.Pass(t.Context())
			if _, ok := transferred(c.sender, 0); ok != (name == "valid") {
				t.Errorf("%s: transferred is %t", name, ok)
			}
		})
	}
}

// A replica waits for as long as the preferred sender is about to send, and for a limited time if that node has not
// seen the migration.
func TestReplicaWaitsForPreferredSender(t *testing.T) {
	const never = time.Hour
	for name, tc := range map[string]struct {
		response []byte
		want     time.Duration
	}{
		"nothing pending": {[]byte{0}, 0},
		"no response":     {nil, 0},
		"pending":         {[]byte{1}, never},
		"behind":          {[]byte{2}, transfer.SenderGracePeriod},
	} {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			c.place(t, 0, seats{2, 1, 3}, seats{1, 2, 4})
			intercept(c.sender, func(x *exchange) {
				if x.kind == bucketrpc.MsgPending {
					x.response = tc.response
				}
			})
			start := time.Now()
			for _, pause := range []time.Duration{0, transfer.SenderGracePeriod - 1, 1, time.Minute} {
				time.Sleep(pause)
				c.sender.Pass(t.Context())
				if _, ok := transferred(c.sender, 0); ok != (time.Since(start) >= tc.want) {
					t.Errorf("%s: transferred is %t after %v", name, ok, time.Since(start))
				}
			}
		})
	}
}

// A new replica misses writes while it is down, so its bucket no longer counts as transferred. Other nodes do not
// have that effect.
func TestTransferEndsWithNewReplica(t *testing.T) {
	for id := kv.NodeID(1); id <= 4; id++ {
		withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
			c.migrate(t)
			c.sender.Pass(t.Context())
			c.Nodes[0].Describe = func(other kv.NodeID) nodestate.Peer {
				return nodestate.Peer{State: peertest.StateIf(other == id, nodestate.Stalled)}
			}
			before := c.Requests.Load()
			c.sender.Pass(t.Context())
			requests := c.Requests.Load() - before
			if _, ok := transferred(c.sender, 0); ok != (id != 4) || (ok && requests > 0) {
				t.Errorf("node %v has stalled: transferred is %t after %d more requests", id, ok, requests)
			}
		})
	}
}

// A node that finds itself stalled still sends the buckets for which the others wait.
func TestStalledSenderStillSends(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		c.place(t, 0, seats{2, 1, 3}, seats{1, 3, 4})
		c.Nodes[1].Unreachable.Store(true)
		c.Nodes[0].Describe = func(id kv.NodeID) nodestate.Peer {
			return nodestate.Peer{State: peertest.StateIf(id == 1, nodestate.Stalled)}
		}
		c.sender.Pass(t.Context())
		if _, ok := transferred(c.sender, 0); !ok {
			t.Error("the bucket is not transferred")
		}
	})
}
