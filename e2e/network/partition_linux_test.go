package network

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/acked"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/e2e/internal/workload"
)

const (
	numHosts   = 5
	quorumSize = 2 // Read and write quorum, of three replicas

	// A partition lasts at least partitionDuration. It is extended by up to maxPartitionExtension,
	// plus machine stalls, until every node serves the keys that it can. Requests may fail for the
	// first detectionTime, while nodes detect unreachable peers.
	partitionDuration     = 4000 * time.Millisecond
	maxPartitionExtension = 10 * time.Second
	detectionTime         = 2 * time.Second
	// maxResponseTime is --request-timeout plus slack for a busy machine. It excludes stalls.
	maxResponseTime = 2*time.Second + time.Second
)

// partition describes which links of a network are blocked.
type partition struct {
	name     string
	blocked  []netns.Link
	flapping bool // The links are repeatedly blocked and restored
}

func (p *netnsCluster) partitionsToTest() []partition {
	return []partition{
		{name: "isolated", blocked: netns.LinksBetween([]int{0}, []int{1, 2, 3, 4})},
		{name: "halves", blocked: netns.LinksBetween([]int{0, 1}, []int{2, 3, 4})},
		p.worstBridge(),
		{name: "link", blocked: netns.LinksBetween([]int{1}, []int{2})},
		{name: "deaf", blocked: netns.LinksFrom([]int{0, 1, 2, 4}, []int{3})},
		{name: "mute", blocked: netns.LinksFrom([]int{4}, []int{0, 1, 2, 3})},
		{name: "flapping", blocked: netns.LinksBetween([]int{2}, []int{0, 1, 3, 4}), flapping: true},
	}
}

// worstBridge returns a partition in which two pairs of nodes are connected only through the fifth
// node. It picks the one with the most keys whose coordinator has no quorum. Another replica can
// serve those keys, and the middle node must find it.
func (p *netnsCluster) worstBridge() (worst partition) {
	maxKeys := -1
	for middle := range numHosts {
		for i := 1; i < numHosts-1; i++ {
			rest := slices.DeleteFunc([]int{0, 1, 2, 3, 4}, func(n int) bool { return n == middle })
			pair := []int{rest[0], rest[i]}
			others := slices.DeleteFunc(rest, func(n int) bool { return slices.Contains(pair, n) })
			s := partition{name: "bridge", blocked: netns.LinksBetween(pair, others)}
			n := 0
			for _, prober := range p.probers {
				if prober.node == middle && s.mustServe(prober) && s.countReachable(prober.replicas[0], prober.replicas) < quorumSize {
					n++
				}
			}
			if n > maxKeys {
				maxKeys, worst = n, s
			}
		}
	}
	p.T.Logf("of the keys at the bridge, %d have a coordinator that can reach no other replica", maxKeys)
	return worst
}

// isConnected reports whether packets pass between two nodes in both directions.
func (s partition) isConnected(a, b int) bool {
	isBlocked := slices.Contains(s.blocked, netns.Link{From: a, To: b}) || slices.Contains(s.blocked, netns.Link{From: b, To: a})
	return a == b || !isBlocked
}

func (s partition) countReachable(node int, replicas []int) (n int) {
	for _, r := range replicas {
		if s.isConnected(node, r) {
			n++
		}
	}
	return n
}

// mustServe reports whether the prober's node can reach a replica that can reach a quorum.
func (s partition) mustServe(prober *keyProber) bool {
	return slices.ContainsFunc(prober.replicas, func(r int) bool {
		return s.isConnected(prober.node, r) && s.countReachable(r, prober.replicas) >= quorumSize
	})
}

// mustNotServe reports whether a request cannot reach a quorum, however it is forwarded.
func (s partition) mustNotServe(prober *keyProber) bool {
	island := []int{prober.node}
	for i := 0; i < len(island); i++ {
		for b := range numHosts {
			if s.isConnected(island[i], b) && !slices.Contains(island, b) {
				island = append(island, b)
			}
		}
	}
	n := 0
	for _, r := range prober.replicas {
		if slices.Contains(island, r) {
			n++
		}
	}
	return n < quorumSize && !s.flapping
}

// netnsCluster is a cluster on a network that can be partitioned, and its probers.
type netnsCluster struct {
	*harness.Cluster
	network *netns.Network
	probers []*keyProber
}

// Five nodes on five hosts undergo each kind of network partition. Operations stay linearizable. A
// node serves a key exactly when it can reach a quorum, and no request exceeds the request timeout.
// After the partition heals, every node serves every acknowledged write.
func TestPartitions(t *testing.T) {
	harness.RequireIdleMachine(t)
	p := &netnsCluster{Cluster: &harness.Cluster{T: t, UseDefaultTimeout: true}, network: netns.New(t, numHosts)}
	p.network.StartNodes(p.Cluster)
	p.createProbers()
	for _, s := range p.partitionsToTest() {
		t.Run(s.name, func(t *testing.T) {
			p.forSubtest(t).testPartition(s)
		})
	}
	t.Run("restart", func(t *testing.T) {
		p.forSubtest(t).testFullRestart()
	})
}

// forSubtest returns the same cluster, bound to a subtest.
func (p *netnsCluster) forSubtest(t *testing.T) *netnsCluster {
	return &netnsCluster{&harness.Cluster{T: t, Members: p.Members, UseDefaultTimeout: true}, p.network, p.probers}
}

// createProbers creates one prober for each combination of node and replica order that it finds
// among 1000 keys.
func (p *netnsCluster) createProbers() {
	p.T.Helper()
	indexByID := map[string]int{}
	for i, m := range p.Members {
		var status struct {
			Node string `json:"node"`
		}
		if err := m.GetJSON("/v1/status", &status); err != nil {
			p.T.Fatal(err)
		}
		indexByID[status.Node] = i
	}
	got := map[string]bool{}
	for i := range 1000 {
		var ip struct {
			Replicas []string `json:"replicas"`
		}
		key := fmt.Sprint("asked-", i)
		if err := p.Members[0].GetJSON("/v1/locate?key="+key, &ip); err != nil {
			p.T.Fatal(err)
		}
		var replicas []int
		for _, id := range ip.Replicas {
			replicas = append(replicas, indexByID[id])
		}
		if len(replicas) != 3 {
			p.T.Fatalf("%s has the replicas %v", key, ip.Replicas)
		}
		node := i % numHosts
		if kind := fmt.Sprint(node, replicas); !got[kind] {
			got[kind] = true
			p.probers = append(p.probers, &keyProber{node: node, key: acked.NewKey(key), replicas: replicas, client: workload.NewClient(p.Members[node].Addr)})
		}
	}
	p.T.Logf("probing %d keys", len(p.probers))
}

// probeDuring runs all probers until injectFaults returns.
func (p *netnsCluster) probeDuring(injectFaults func()) {
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for _, prober := range p.probers {
		wg.Go(func() { prober.run(stop) })
	}
	defer wg.Wait()
	defer close(stop)
	injectFaults()
}

// testPartition applies a partition under load, heals it, and checks the results.
func (p *netnsCluster) testPartition(s partition) {
	var blockedAt, healedAt, end time.Time
	p.probeDuring(func() {
		p.CheckLinearizable(partitionDuration+2*time.Second, p.Endpoints(), func() {
			harness.Pause(500 * time.Millisecond)
			if s.flapping {
				blockedAt, healedAt = p.flapPartition(s)
			} else {
				p.network.SetPartition(p.T, s.blocked...)
				blockedAt = time.Now()
				harness.Pause(partitionDuration)
				healedAt = p.holdPartition(s, blockedAt)
				p.network.SetPartition(p.T)
			}
		})
		p.awaitRecovery(healedAt)
		end = time.Now()
	})
	p.checkNoSplitBrain(s, blockedAt, healedAt)
	for node := range numHosts {
		p.checkAvailability(s, node, blockedAt.Add(detectionTime), healedAt)
	}
	p.checkResponseTimes(blockedAt, end)
	p.checkAllKeys()
}

// flapPartition applies and heals a partition repeatedly, at random intervals.
func (p *netnsCluster) flapPartition(s partition) (blockedAt, until time.Time) {
	r := harness.NewRand(harness.Seed(p.T), 0)
	blockedAt = time.Now()
	for {
		p.network.SetPartition(p.T, s.blocked...)
		harness.Pause(time.Duration(r.Int64N(int64(900 * time.Millisecond))))
		p.network.SetPartition(p.T)
		harness.Pause(time.Duration(r.Int64N(int64(900 * time.Millisecond))))
		if until = time.Now(); until.Sub(blockedAt) >= partitionDuration && p.hasLastedEnough(s, blockedAt, until) {
			return blockedAt, until
		}
	}
}

// holdPartition waits until a partition has lasted long enough, and returns the current time.
func (p *netnsCluster) holdPartition(s partition, blockedAt time.Time) (until time.Time) {
	for {
		if until = time.Now(); p.hasLastedEnough(s, blockedAt, until) {
			return until
		}
		harness.Pause(probeInterval)
	}
}

// hasLastedEnough reports whether every node serves the keys that it can, or has had enough time to
// do so.
func (p *netnsCluster) hasLastedEnough(s partition, blockedAt, until time.Time) bool {
	if until.Sub(blockedAt) > partitionDuration+maxPartitionExtension+harness.StallTime(blockedAt, until) {
		return true
	}
	for node := range numHosts {
		if withQuorum, _, unserved := p.collectStats(s, node, blockedAt.Add(detectionTime), until); len(unserved) > 0 || !withQuorum.isAvailable() {
			return false
		}
	}
	return true
}

// checkNoSplitBrain fails the test if a node served a key without a quorum. This applies from the
// start of the partition, however busy the machine is.
func (p *netnsCluster) checkNoSplitBrain(s partition, blockedAt, healedAt time.Time) {
	p.T.Helper()
	for _, prober := range p.probers {
		if !s.mustNotServe(prober) {
			continue
		}
		within := slices.DeleteFunc(prober.resultsBetween(blockedAt, healedAt), func(r probeResult) bool { return r.start.Add(r.latency).After(healedAt) })
		if wrote, read := findSuccesses(within); wrote || read {
			p.T.Errorf("node %d served %s (replicas %v) without a quorum", prober.node+1, prober.key.Name(), nodeNumbers(prober.replicas))
		}
	}
}

// awaitRecovery waits until every prober has completed a write and a read that started after the
// given time.
func (p *netnsCluster) awaitRecovery(after time.Time) {
	p.T.Helper()
	harness.Eventually(p.T, "every node serves every key", func() error {
		for _, prober := range p.probers {
			results := prober.resultsBetween(after, time.Now())
			if wrote, read := findSuccesses(results); !wrote || !read {
				return fmt.Errorf("node %d does not serve %s (replicas %v): %w", prober.node+1, prober.key.Name(), nodeNumbers(prober.replicas), lastFailure(results))
			}
		}
		return nil
	})
	p.T.Logf("every node served every key %v after the fault ended", time.Since(after).Round(time.Millisecond))
}

// findSuccesses reports whether any write and any read succeeded.
func findSuccesses(results []probeResult) (wrote, read bool) {
	for _, r := range results {
		wrote = wrote || r.err == nil && r.isWrite
		read = read || r.err == nil && !r.isWrite
	}
	return wrote, read
}

func lastFailure(results []probeResult) error {
	for _, r := range slices.Backward(results) {
		if r.err != nil {
			return r.err
		}
	}
	return errors.New("no response yet")
}

func nodeNumbers(nodes []int) (out []int) {
	for _, n := range nodes {
		out = append(out, n+1)
	}
	return out
}

// probeStats summarizes the results of several probers.
type probeStats struct {
	keys, sent, succeeded int
	slowest               time.Duration
	failure               error
}

// addResults counts the results of one key.
func (stats *probeStats) addResults(results []probeResult) {
	stats.keys++
	for _, r := range results {
		stats.sent++
		stats.slowest = max(stats.slowest, r.latency)
		if r.err == nil {
			stats.succeeded++
		} else {
			stats.failure = r.err
		}
	}
}

func (stats *probeStats) String() string {
	return fmt.Sprintf("%d keys, %.1f%% of %d succeeded, slowest %v", stats.keys, 100*float64(stats.succeeded)/float64(max(stats.sent, 1)), stats.sent, stats.slowest.Round(time.Millisecond))
}

// isAvailable reports whether at least 90% of the operations succeeded.
func (stats *probeStats) isAvailable() bool { return stats.succeeded*10 >= stats.sent*9 }

// collectStats summarizes a node's operations on keys with and without a reachable quorum. unserved
// lists the replica sets that have a quorum but had no successful read or write.
func (p *netnsCluster) collectStats(s partition, node int, from, until time.Time) (withQuorum, withoutQuorum probeStats, unserved []string) {
	for _, prober := range p.probers {
		if prober.node != node {
			continue
		}
		results := prober.resultsBetween(from, until)
		if !s.mustServe(prober) {
			withoutQuorum.addResults(results)
			continue
		}
		withQuorum.addResults(results)
		if wrote, read := findSuccesses(results); !wrote || !read {
			unserved = append(unserved, fmt.Sprint(nodeNumbers(prober.replicas)))
		}
	}
	return withQuorum, withoutQuorum, unserved
}

// checkAvailability checks that a node served the keys for which it could reach a quorum.
func (p *netnsCluster) checkAvailability(s partition, node int, from, until time.Time) {
	p.T.Helper()
	withQuorum, withoutQuorum, unserved := p.collectStats(s, node, from, until)
	p.T.Logf("node %d: with a quorum %v; without %v", node+1, &withQuorum, &withoutQuorum)
	if len(unserved) > 0 {
		p.T.Errorf("node %d did not serve keys with replicas %s, although it can reach a quorum (%v)", node+1, strings.Join(unserved, " "), withQuorum.failure)
	}
	if !withQuorum.isAvailable() {
		p.T.Errorf("node %d completed only %d of %d operations on keys that have a quorum (%v)", node+1, withQuorum.succeeded, withQuorum.sent, withQuorum.failure)
	}
}

// checkResponseTimes reports operations that exceeded maxResponseTime.
func (p *netnsCluster) checkResponseTimes(from, until time.Time) {
	p.T.Helper()
	for _, prober := range p.probers {
		for _, r := range prober.resultsBetween(from, until) {
			if stalled := harness.StallTime(r.start, r.start.Add(r.latency)); r.latency > maxResponseTime+stalled {
				p.T.Errorf("node %d took %v to respond for %s (replicas %v): %v; the machine stalled for %v", prober.node+1, r.latency, prober.key.Name(), nodeNumbers(prober.replicas), r.err, stalled)
			}
		}
	}
}

// checkAllKeys reads every prober's key through every node. The probers must be stopped.
func (p *netnsCluster) checkAllKeys() {
	p.T.Helper()
	var keys []*acked.Key
	for _, prober := range p.probers {
		keys = append(keys, prober.key)
	}
	workload.CheckThroughAllNodes(p.Cluster, keys)
}

// testFullRestart kills all nodes at the same time under load, and restarts them.
func (p *netnsCluster) testFullRestart() {
	var restartedAt time.Time
	p.probeDuring(func() {
		p.CheckLinearizable(5*time.Second, p.Endpoints(), func() {
			harness.Pause(time.Second)
			for _, m := range p.Members {
				m.SendSignal(p.T, syscall.SIGKILL)
			}
			for i, m := range p.Members {
				m.AwaitExit(p.T)
				p.StartNode(i, "")
			}
			restartedAt = time.Now()
		})
		p.awaitRecovery(restartedAt)
	})
	p.AwaitStable(numHosts)
	p.checkAllKeys()
}
