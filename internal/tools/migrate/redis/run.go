package redis

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A run is one process of a server, for as long as it keeps its role and its replicas. Only within a run does each
// state of the keys follow from the previous one by the writes of clients. After a restart the server may have loaded
// an older snapshot, and after a failover another server has the newer writes. A Client therefore reads only one run.
//
// The replicas are part of a run because a primary is the last to learn of its failover. Sentinel leaves it in its
// role for several seconds, and all that it sees is that a replica has gone.

// maxReplicaSilence is the time after which a replica may have been promoted behind a network partition. A replica
// sends an acknowledgment every second.
const maxReplicaSilence = 5 * time.Second

// ErrOtherRun means that the server is not, or no longer, in Source.Run.
var ErrOtherRun = errors.New("the source has changed")

// Run returns the ID of the run that the Client reads.
func (c *Client) Run() string { return c.source.Run }

// identifyRun returns three digests: of the process, its replicas, and its role with its replication history.
func (info serverInfo) identifyRun() string {
	digest := func(words ...string) uint32 { return crc32.ChecksumIEEE([]byte(strings.Join(words, " "))) }
	replicas := slices.Sorted(maps.Keys(info.listReplicas()))
	return fmt.Sprintf("%08x-%08x-%08x",
		digest(info["run_id"]), digest(replicas...), digest(info["role"], info["master_replid"]))
}

// listReplicas returns an upper bound of the time since each replica's last acknowledgment, by its address.
func (info serverInfo) listReplicas() map[string]time.Duration {
	replicas := map[string]time.Duration{}
	for i := range info.number("connected_slaves") {
		description, isListed := info["slave"+formatInt(i)]
		if !isListed {
			break
		}
		fields := parseFields(description, ",", "=")
		lag, _ := strconv.Atoi(fields["lag"]) // A difference of whole seconds
		replicas[fields["ip"]+":"+fields["port"]] = time.Duration(lag+1) * time.Second
	}
	return replicas
}

// hasLostReplicas reports whether the server is a primary whose last replica has gone within repl-backlog-ttl.
func (info serverInfo) hasLostReplicas() bool {
	hadReplicas := info.number("sync_full")+info.number("sync_partial_ok") > 0 && info["repl_backlog_active"] == "1"
	return hadReplicas && info["role"] == "master" && info["connected_slaves"] == "0"
}

// checkRun compares the latest INFO with Source.Run, which it sets if the operator has not.
func (c *Client) checkRun() error {
	run := c.info.identifyRun()
	if c.source.Run == "" && c.info.hasLostReplicas() {
		return fmt.Errorf("it has recently lost its replicas, as the old primary does in a failover\n"+
			"if it is still the primary, pass --source-run %s", run)
	}
	if c.source.Run == "" {
		c.source.Run = run
	}
	switch parts := strings.Split(run, "-"); {
	case run == c.source.Run:
		return nil
	case !strings.HasPrefix(c.source.Run, parts[0]):
		return fmt.Errorf("%w: it has restarted or is another server, so it may lack writes", ErrOtherRun)
	case !strings.HasPrefix(c.source.Run, parts[0]+"-"+parts[1]):
		return fmt.Errorf("%w: it has lost or gained a replica, so a failover may have replaced it", ErrOtherRun)
	}
	return fmt.Errorf("%w: it has a new role or replication ID, as after a failover", ErrOtherRun)
}

// AwaitReplicas waits until each replica has shown that it still followed the server at the given time, or until
// Caveats reports one as silent. The server itself needs repl-timeout to notice a replica behind a network partition.
func (c *Client) AwaitReplicas(since time.Time) error {
	const pollInterval = 50 * time.Millisecond
	for ; ; time.Sleep(pollInterval) { // The end of the Client's context fails Refresh
		elapsed := time.Since(since)
		if err := c.Refresh(); err != nil {
			return err
		}
		var longest time.Duration
		for _, silence := range c.info.listReplicas() {
			longest = max(longest, silence)
		}
		if longest <= elapsed || longest > maxReplicaSilence {
			return nil
		}
	}
}
