package controller

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// This file starts, switches and releases migrating buckets, in the steps that package topology lists. Each step is
// a topology change.

const (
	// While nodes have clients, 1/waveDivisor of the buckets migrate at once. Requests to a
	// migrating bucket cost more (docs/decisions/topology.md#jobs), but each wave costs a topology change.
	// A job that restores missing replicas starts all buckets at once.
	waveDivisor = 16
	// minWaveSize keeps a cluster with few buckets from needing a topology change for each one.
	minWaveSize = 4
	// maxWaveWait is how long the next wave waits for half of the current one to finish. Each
	// topology change costs every node some work and briefly delays client requests.
	maxWaveWait = 2 * time.Second
	// changeIntervalPerBucket times the bucket count is the minimum time between changes. That is at
	// least ten times what a node needs to apply one (docs/decisions/topology.md).
	changeIntervalPerBucket = 3 * time.Microsecond
	// clientReportTimeout is how long the first wave waits for the reachable nodes to report whether they have
	// clients. The size of the wave depends on the reports. After the timeout, a missing report counts as clients.
	clientReportTimeout = 500 * time.Millisecond
)

// advanceMigrations commits the next migration step. It switches buckets to their joining sets once
// enough current replicas have copied them, releases leaving sets once enough of their members know
// of the switch, and starts queued buckets in their place. A switch needs N-W+1 current replicas, and
// responses from a quorum of the joining set and from every new replica.
// A release needs the uninformed members to be too few for a quorum.
//
// N-W+1 replicas together hold every acknowledged write. A node that responds is at top's epoch, so it knows of
// the earlier switches.
func (ctl *Controller) advanceMigrations(ctx context.Context, top *topology.Topology) {
	copiedBy := map[kv.Bucket][]kv.Seat{}
	sizes := bucketSizes{}
	var responded []kv.Seat
	reports := ctl.fetchProgress(ctx, top, top.Nodes)
	for seat, report := range reports {
		responded = append(responded, seat)
		for i, b := range report.Copied {
			copiedBy[b] = append(copiedBy[b], seat)
			if i < len(report.Bytes) {
				sizes.recordSize(b, report.Bytes[i])
			}
		}
	}
	var copied, released []kv.Bucket
	migrating := 0
	for b := range top.Buckets {
		bucket := kv.Bucket(b)
		if !top.Route(bucket).Migrating {
			continue
		}
		migrating++
		if top.IsCopied(bucket, copiedBy[bucket]) && top.CanJoiningSetServe(bucket, responded) {
			copied = append(copied, bucket)
		}
		if top.CanRelease(bucket, responded) {
			released = append(released, bucket)
		}
	}
	hasClients, missingReport, unreachable := summarizeClients(top, reports, ctl.isUsable)
	if missingReport && migrating == 0 && time.Since(ctl.epochSeenAt) < clientReportTimeout {
		return // the wave size depends on whether any node has clients
	}
	waveSize := top.Buckets
	if (hasClients || missingReport) && !isRebuildJob(top, unreachable) {
		waveSize = max(minWaveSize, top.Buckets/waveDivisor)
	}
	ready := len(copied) + len(released)
	if ctl.shouldDelayChange(top.Buckets, ready, migrating, hasClients) ||
		ready+len(top.StartableBuckets(waveSize, unreachable...)) == 0 {
		return // wait until more buckets are ready
	}
	next := top.AdvanceMigrations(copied, released, waveSize, sizes.sizeOf, unreachable...)
	ctl.commit(ctx, top, "migrate buckets", next)
}

// isRebuildJob reports whether the job restores missing replicas. It ignores unreachable nodes that
// the job does not change, because starting all buckets during a brief restart could not be undone.
func isRebuildJob(top *topology.Topology, unreachable []kv.NodeID) bool {
	return top.Job != nil && top.IsRebuilding(func(id kv.NodeID) bool {
		return !slices.Contains(unreachable, id) || !slices.Contains(top.Job.Nodes, id)
	})
}

// summarizeClients reports whether any node has clients, whether a reachable node has not
// responded, and which nodes are unreachable. The controller also counts a slow node as unreachable if
// jobs skip it (isUsable).
func summarizeClients(
	top *topology.Topology, reports map[kv.Seat]*TransferProgress, isReachable func(kv.NodeID) bool,
) (hasClients, missingReport bool, unreachable []kv.NodeID) {
	for _, m := range top.Nodes {
		switch report, ok := reports[m.Seat]; {
		case ok:
			hasClients = hasClients || report.HasClients
		case isReachable(m.ID):
			missingReport = true
		default:
			unreachable = append(unreachable, m.ID)
		}
	}
	return hasClients, missingReport, unreachable
}

// shouldDelayChange reports whether to wait until more of the migrating buckets are ready. Combining steps pays
// because each topology change costs every node some work.
func (ctl *Controller) shouldDelayChange(buckets, ready, migrating int, hasClients bool) bool {
	since := time.Since(ctl.epochSeenAt)
	switch {
	case since < time.Duration(buckets)*changeIntervalPerBucket:
		return true
	case ready == migrating:
		return false
	case hasClients:
		return 2*ready < migrating && since < maxWaveWait
	}
	return since < maxCommitDelay
}

// TransferProgress lists the migrating buckets that a node has copied and the old copies that it
// has dropped.
type TransferProgress struct {
	Epoch      kv.Epoch    `json:"epoch"` // of the node's topology
	Copied     []kv.Bucket `json:"buckets"`
	Bytes      []int64     `json:"bytes"` // size of each copied bucket; negative if unknown
	Dropped    []kv.Bucket `json:"forgot,omitempty"`
	HasClients bool        `json:"clients,omitempty"` // the node has clients, or had some recently
}

// fetchProgress returns the transfer progress of those nodes that are at top's epoch.
func (ctl *Controller) fetchProgress(
	ctx context.Context, top *topology.Topology, nodes []topology.Node,
) map[kv.Seat]*TransferProgress {
	out := map[kv.Seat]*TransferProgress{}
	for i, report := range peer.FanOut(ctx, nodes, progressTimeout, func(ctx context.Context, n topology.Node) *TransferProgress {
		if ctl.isSkipped(n.ID) {
			return nil
		}
		return ctl.cfg.Nodes.FetchTransferProgress(ctx, n.ID, top.Epoch)
	}) {
		if report != nil { // otherwise the next poll retries
			out[nodes[i].Seat] = report
		}
	}
	return out
}
