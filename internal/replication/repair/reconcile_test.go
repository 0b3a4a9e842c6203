package repair_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/store"
)

// recordRounds replaces the rounds of all nodes. The result lists the nodes that have started one, by key.
func (c *cluster) recordRounds() map[string][]kv.NodeID {
	var mu sync.Mutex
	rounds := map[string][]kv.NodeID{}
	for _, n := range c.Nodes {
		n.EnsureReplicated = func(keys [][]byte) error {
			mu.Lock()
			defer mu.Unlock()
			for _, key := range keys {
				rounds[string(key)] = append(rounds[string(key)], n.ID)
			}
			return nil
		}
	}
	return rounds
}

// The states of a key on one replica, from the oldest to the newest.
const (
	absent = iota
	flushed
	earlierEpoch
	older
	deleted
	newer
	keyStates
)

var stateBallots = [keyStates]kv.Ballot{flushed: 10, earlierEpoch: 33, older: 20, deleted: 30, newer: 35}

// wantRepair returns the states of a key's replicas after one session, and the nodes that must run a round.
func wantRepair(states [3]int, minBallot kv.Ballot) (after [3]int, rounds []kv.NodeID, differs bool) {
	newest, holders := slices.Max(states[:]), 0
	var lacking []int
	for i, s := range states {
		hasPurged := s == absent && newest == deleted && minBallot >= stateBallots[deleted]
		if s == newest {
			holders++
		} else if !hasPurged {
			lacking = append(lacking, i)
		}
	}
	if newest <= flushed || len(lacking) == 0 {
		return states, nil, false
	}
	if holders < 2 { // The version may not be chosen
		return states, []kv.NodeID{kv.NodeID(slices.Index(states[:], newest) + 1)}, true
	}
	i := lacking[0]
	promised := stateBallots[states[i]]
	if states[i] == absent {
		promised = minBallot
	}
	if promised > stateBallots[newest] {
		return states, []kv.NodeID{kv.NodeID(i + 1)}, true
	}
	states[i] = newest
	return states, nil, true
}

// One bucket has a key for every combination of states. A session copies a key's newest version only if it is chosen,
// never restores a purged tombstone or a flushed record, and leaves every other difference to a round.
func TestSessionHandlesEveryCombinationOfRecords(t *testing.T) {
	for _, minBallot := range []kv.Ballot{0, stateBallots[deleted], 99} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			keys := c.keysIn(0, "key", keyStates*keyStates*keyStates)
			statesOf := func(i int) [3]int {
				return [3]int{i % keyStates, i / keyStates % keyStates, i / keyStates / keyStates}
			}
			for state := flushed; state < keyStates; state++ {
				switch state {
				case earlierEpoch:
					c.SetTopology(t, c.Topology.Load().Flush())
				case older:
					c.setReplicas(t, 1, 2, 3)
				}
				value := "v"
				if state == deleted {
					value = ""
				}
				for i, key := range keys {
					for w, s := range statesOf(i) {
						if s == state {
							c.store(t, key, value, stateBallots[state], c.Nodes[w].ID)
						}
					}
				}
			}
			c.RebuildTrees(t)
			for w, depth := range []int{7, 6, 9} { // The descent needs two requests
				local := c.Nodes[w].Local
				err := local.Trees.RebuildTreeToDepth(t.Context(), 0, depth)
				if err = errors.Join(err, local.RaiseMinBallot(0, minBallot)); err != nil {
					t.Fatal(err)
				}
			}
			rounds := c.recordRounds()
			if err := leader.StartRepair(1, []kv.Bucket{0}); err != nil {
				t.Fatal(err)
			}
			leader.Pass(t.Context())

			var differing, installed, sentToPeers int64
			for i, key := range keys {
				before := statesOf(i)
				after, wantRounds, differs := wantRepair(before, minBallot)
				for w, s := range after {
					if !c.has(t, c.Nodes[w].ID, key, stateBallots[s]) {
						t.Errorf("minimum ballot %d, states %v: node %d is not in state %d", minBallot, before, w+1, s)
					}
				}
				if !slices.Equal(rounds[key], wantRounds) {
					t.Errorf("minimum ballot %d, states %v: got rounds on %v, want %v",
						minBallot, before, rounds[key], wantRounds)
				}
				differing += count(differs)
				installed += count(after != before)
				sentToPeers += count(after != before && after[0] == before[0])
			}
			report, _ := leader.Report(1)
			got := []int64{leader.Stats().Unreconciled, report.Sent, leader.Counters.Sent.Load(), report.Rounds}
			if want := []int64{differing, installed, sentToPeers, int64(len(rounds))}; !slices.Equal(got, want) {
				t.Errorf("got %v keys that differ, are installed, are sent and need a round; want %v", got, want)
			}
			// The report omits the roots, which are about all buckets.
			exchanged := leader.Counters.BytesSent.Load() + leader.Counters.BytesReceived.Load()
			if report.Bytes > exchanged || report.Bytes < exchanged-1000 || report.Failed != 0 {
				t.Errorf("got %+v after %d bytes", report, exchanged)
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

// A source may have changed a record since it listed the version. The leader installs only the listed version,
// because a later one may not be chosen.
func TestSessionInstallsOnlyListedVersions(t *testing.T) {
	for name, tc := range map[string]struct {
		response      func(c *cluster, keys []string) []byte
		wantInstalled [2]bool
		wantErr       error
	}{
		"none left": {response: func(*cluster, []string) []byte { return list() }},
		"first changed": {
			response:      func(c *cluster, keys []string) []byte { return list(c.entry(keys[1], 5)) },
			wantInstalled: [2]bool{false, true},
		},
		"later version": {
			response: func(c *cluster, keys []string) []byte {
				return list(c.entry(keys[0], 6), c.entry(keys[1], 5))
			},
			wantInstalled: [2]bool{false, true},
		},
		"other key": {
			response: func(c *cluster, keys []string) []byte { return list(c.entry(keys[2], 5)) },
			wantErr:  wire.ErrMalformed,
		},
		"corrupt record": {
			response: func(c *cluster, keys []string) []byte {
				response := list(c.entry(keys[0], 5), c.entry(keys[1], 5))
				response[len(response)-1] ^= 1
				return response
			},
			wantErr: store.ErrCorrupt,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			keys := slices.Sorted(slices.Values(c.keysIn(0, "key", 3)))
			c.store(t, keys[0], "v", 5, 2, 3)
			c.store(t, keys[1], "v", 5, 2, 3)
			c.RebuildTrees(t)
			intercept(leader, func(x *exchange) {
				if x.kind == bucketrpc.MsgFetchRecords {
					x.response = append(x.response[:1], tc.response(c, keys)...)
				}
			})
			err := passWithFailure(t.Context(), leader)
			installed := [2]bool{!c.has(t, 1, keys[0], 0), !c.has(t, 1, keys[1], 0)}
			if !errors.Is(err, tc.wantErr) || installed != tc.wantInstalled {
				t.Errorf("%s: got error %v, and installed %v", name, err, installed)
			}
		})
	}
}

// The leader halves a request whose version list is too large, down to single leaves.
func TestSessionSplitsLargeVersionLists(t *testing.T) {
	const leaves = 3
	for oversized := range leaves + 1 {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			for leaf := range leaves {
				c.store(t, c.keyInLeaf(0, leaf), "v", 5, 1, 2)
			}
			c.RebuildTrees(t)
			intercept(leader, func(x *exchange) {
				if x.kind != bucketrpc.MsgListVersions {
					return
				}
				in := wire.NewReader(x.request[bucketrpc.HeaderLen:])
				levelsBelow := in.U8() - merkle.MinDepth
				if in.U32() > 1 || int(in.U32()>>levelsBelow) == oversized {
					x.response = []byte{byte(bucketrpc.StatusTooLarge)}
				}
			})
			err := passWithFailure(t.Context(), leader)
			if errors.Is(err, bucketrpc.ErrTooLarge) != (oversized < leaves) {
				t.Errorf("leaf %d is too large: got error %v", oversized, err)
			}
			for leaf := range leaves {
				if isRepaired := c.has(t, 3, c.keyInLeaf(0, leaf), 5); isRepaired == (leaf == oversized) {
					t.Errorf("leaf %d is too large: the repair of leaf %d is %t", oversized, leaf, isRepaired)
				}
			}
		})
	}
}

// A leader that has missed nearly all of a bucket has a shallow tree, so the list for one leaf can be too large.
func TestSessionSplitsLeavesOfShallowTree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := newLedCluster(t)
		for _, key := range c.keysIn(0, "missed", 40) {
			c.store(t, key, "v", 5, 2, 3)
		}
		c.RebuildTrees(t)
		intercept(leader, func(x *exchange) {
			if x.kind == bucketrpc.MsgListVersions && x.request[bucketrpc.HeaderLen] < merkle.MinDepth+2 {
				x.response = []byte{byte(bucketrpc.StatusTooLarge)}
			}
		})
		if err := passWithFailure(t.Context(), leader); err != nil || c.DifferingBuckets() != 0 {
			t.Errorf("%d buckets differ after a pass, which returned %v", c.DifferingBuckets(), err)
		}
	})
}

// One pass copies records that need several messages, at the rate that the operator has set.
func TestSessionSplitsLargeCopies(t *testing.T) {
	const rate, valueLen = 100 << 10, repair.MaxRecordBytes/2 + 1
	synctest.Test(t, func(t *testing.T) {
		c, leader := newLedCluster(t)
		c.Topology.Load().Throttle = rate
		value := strings.Repeat("v", valueLen)
		for _, key := range c.keysIn(0, "large", 3) {
			c.store(t, key, value, 5, 2, 3)
		}
		for _, key := range c.keysIn(1, "small", repair.MaxKeys+1) {
			c.store(t, key, "v", 5, 1, 2)
		}
		c.RebuildTrees(t)
		intercept(leader, func(x *exchange) {
			if size := max(len(x.request), len(x.response)); size > 3*valueLen {
				t.Errorf("a message of kind %d has %d bytes", x.kind, size)
			}
		})
		start := time.Now()
		leader.Pass(t.Context())
		if took := time.Since(start); c.DifferingBuckets() != 0 || took < 3*valueLen/rate*time.Second {
			t.Errorf("%d buckets differ after a pass of %v", c.DifferingBuckets(), took)
		}
	})
}

// delayedEngine completes each write after a delay, as a disk does. The write then fails.
type delayedEngine struct{ store.Engine }

func (delayedEngine) Write(w *store.Write) {
	time.AfterFunc(time.Millisecond, func() {
		w.Err = store.ErrFailed
		w.Callback.WriteDone(w)
	})
}

// The result of an install is that of its fsync.
func TestInstallWaitsForStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newLedCluster(t, func(e store.Engine) store.Engine { return delayedEngine{e} })
		start := time.Now()
		got, err := c.Dispatch(1, c.request(bucketrpc.MsgInstall, list(c.entry(c.keysIn(0, "key", 1)[0], 5))))
		if err != nil || time.Since(start) == 0 || bucketrpc.InstallResult(got[len(got)-1]) != bucketrpc.InstallFailed {
			t.Errorf("got %x, %v after %v", got, err, time.Since(start))
		}
	})
}

// A tree can be discarded at any time, as when a corrupt record is restored.
func TestSessionFailsWithoutLocalTree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := newLedCluster(t)
		c.store(t, c.keyInLeaf(0, 0), "v", 5, 2, 3)
		c.RebuildTrees(t)
		intercept(leader, func(x *exchange) {
			if x.to == 2 && x.kind == bucketrpc.MsgRoots {
				leader.Replica = replica.New(leader.Engine, 1, c.View)
			}
		})
		if err := passWithFailure(t.Context(), leader); !errors.Is(err, bucketrpc.ErrReplicaNotReady) {
			t.Errorf("got error %v", err)
		}
	})
}
