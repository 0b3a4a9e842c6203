package peer

import (
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// summaryCheckTicks is how often monitorConns checks whether a summary of outages is due; see outageLog.
// The check locks the state of every peer, so it does not run at each tick.
const summaryCheckTicks = int64(time.Second / tick)

// monitorConns is the Transport's timer goroutine. On each wakeup it expires calls, sends pings and
// closes dead or idle connections. It sleeps for several ticks when no deadline is near.
//
// With Transport.KeepConnected, the cluster detects failures by gossip, so pings are rare.
//
// Call deadlines use real time (now). Liveness timeouts use ticks, which exclude the pauses of this process.
func (t *Transport) monitorConns() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var out []*outbound
	var in []*inbound
	sleepTicks, nextSummary := int64(1), summaryCheckTicks
	for {
		early := false
		select {
		case <-t.ctx.Done():
			return
		case <-t.clock.wakeup:
			early = true
		case <-ticker.C:
		}
		now, ticks, late := t.clock.advance(early)
		if late > 0 {
			t.localDelay.recordLocalDelay(ticks, late)
		}
		cluster, minVersion := t.cfg.ClusterID(), t.minVersion()
		t.mu.Lock()
		out = slices.AppendSeq(out[:0], maps.Keys(t.out))
		in = slices.AppendSeq(in[:0], maps.Keys(t.in))
		t.mu.Unlock()
		echoInterval := pollInterval(out)
		pingInterval := echoInterval
		if t.keepConnected.Load() != nil {
			pingInterval = gossipPingInterval
		}
		next := maxSleepTicks // Ticks until the next wakeup
		for _, o := range out {
			o.expireCalls(now)
			pingAfter := 2 * pingInterval
			if !o.bulk {
				pingAfter = pingInterval // The small connection determines whether the node is alive
			}
			next = min(next, o.checkConn(ticks, pingAfter, cluster, minVersion))
			o.maybeSendEcho(ticks, echoInterval)
			o.maybeRetire(ticks)
		}
		for _, i := range in {
			// While this node cannot complete writes, a full connection must reject requests instead of blocking.
			if t.isStalled() {
				i.resumeReader()
			}
			next = min(next, i.checkConn(ticks, 2*pingInterval, cluster, minVersion))
		}
		if ticks >= nextSummary {
			nextSummary = ticks + summaryCheckTicks
			for _, r := range *t.peers.Load() {
				r.logOutageSummary()
			}
		}
		if next > 1 { // Coalesce wakeups across connections
			next = max(next, min(pingInterval/5, maxSleepTicks))
		}
		if pingInterval == gossipPingInterval {
			next = max(next, minGossipSleepTicks)
		}
		// Publish the sleep before checking deadlines. A concurrent call then either sees the sleep
		// and wakes this goroutine, or is seen by the check.
		t.clock.setSleepTicks(next)
		until := now + next*int64(tick)
		if next > 1 && slices.ContainsFunc(out, func(o *outbound) bool { return o.needsCheckBefore(until) }) {
			next = 1
			t.clock.setSleepTicks(next)
		}
		if early || next != sleepTicks {
			sleepTicks = next
			ticker.Reset(time.Duration(sleepTicks) * tick)
		}
		clear(out)
		clear(in)
	}
}

// Intervals between pings to an idle node, in ticks. They grow with the number of nodes, to keep
// the total cost low.
const (
	minPingInterval     = int64(250 * time.Millisecond / tick)
	pingIntervalPerNode = int64(50 * time.Millisecond / tick)
	pingStagger         = int64(50 * time.Millisecond / tick) // Ensures that only one node of a pair pings
	gossipPingInterval  = int64(20 * time.Second / tick)      // Gossip detects failures instead
)

// minGossipSleepTicks limits the wakeups in a large cluster. During a CPU shortage some ping is always
// outstanding, and a wakeup at every tick would prolong the shortage.
const minGossipSleepTicks = int64(80 * time.Millisecond / tick)

// pollInterval returns the minimum number of ticks between pings, or between echo requests, to one node.
func pollInterval(out []*outbound) int64 {
	nodes := int64(0)
	for _, o := range out {
		if !o.bulk {
			nodes++
		}
	}
	return max(minPingInterval, pingIntervalPerNode*nodes)
}

// pingNode pings all connections with a node, so that dead ones are found soon.
func (t *Transport) pingNode(id kv.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for o := range t.out {
		if o.remote.id == id {
			o.sendPing()
		}
	}
	for i := range t.in {
		if i.from == id && !i.gateway {
			i.sendPing()
		}
	}
	t.clock.wakeMonitor()
}

// checkConn closes the connection if the other node is dead or its protocol version is no longer
// accepted. It also closes one that was opened while neither side had this node's current cluster ID, and
// so may lead to another cluster. It returns the ticks until the next check.
func (fc *framedConn) checkConn(ticks, pingAfter int64, cluster uint64, minVersion uint8) (nextCheck int64) {
	if !fc.up.Load() {
		return maxSleepTicks
	}
	nextCheck, err := fc.checkLiveness(ticks, pingAfter)
	if err == nil && fc.predates(cluster) {
		err = ErrOtherCluster
	}
	if err == nil && fc.remoteVersion < minVersion {
		err = ErrWrongVersion
	}
	if err != nil {
		fc.closeWithError(err)
		return 1
	}
	return nextCheck
}

// predates reports whether neither side belonged to the cluster during the handshake.
func (fc *framedConn) predates(cluster uint64) bool {
	return fc.localCluster != cluster && fc.remoteCluster != cluster
}

// ReopenEarlyConns closes the connections from before this node joined its cluster, and dials again. A node
// calls it before it serves, because the periodic check would close them during its first requests.
func (t *Transport) ReopenEarlyConns() {
	cluster := t.cfg.ClusterID()
	closeIfEarly := func(fc *framedConn) {
		if fc.up.Load() && fc.predates(cluster) {
			fc.closeWithError(ErrOtherCluster)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.in {
		closeIfEarly(&i.framedConn)
	}
	for o := range t.out {
		closeIfEarly(&o.framedConn)
	}
}
