package backup

import (
	"context"
	"math"
	"slices"
	"time"

	"unkai/internal/base/wait"
)

// A backup measures the round trip to each node. It prefers the nearest nodes, and reads more parts at a time if
// the cluster is far away, because round trips would otherwise determine its duration.

const (
	// minConcurrency is the number of parts that are read concurrently within one data center. It
	// is added again for each concurrencyStep of distance.
	minConcurrency  = 3
	concurrencyStep = 5 * time.Millisecond
	// maxConcurrency limits the parts in flight, which share readAheadBytes.
	maxConcurrency = 64
	// Parts beyond MaxPartsPerNode would wait at the node.
	MaxPartsPerNode = 8
	// minPartRate is the bytes per second that a rate limit must leave for each part, so that no
	// connection looks idle.
	minPartRate = 256 << 10

	// nearTolerance is how much the round trip to a node may exceed the shortest one for the node
	// to count as near. Nodes in one data center then share the load despite small differences.
	nearTolerance = 5 * time.Millisecond
	// pingTimeout is short, because an unreachable node delays the start of a backup by this long.
	pingTimeout = 2 * time.Second // for both pings of one node
	maxPings    = 32              // nodes that are pinged concurrently
	// avoidFailedFor is how long other nodes are preferred to one whose request failed.
	// Each part would otherwise try the failed node again.
	avoidFailedFor = time.Minute
)

// MeasureDistances makes the Source read from the nearest nodes while they respond, and sets its
// Concurrency. The ping function sends a small request on a new connection. MeasureDistances must
// return before the first part is fetched.
func (s *Source) MeasureDistances(ctx context.Context, ping func(ctx context.Context, node string) error) {
	roundTrips := make([]time.Duration, len(s.Nodes))
	wait.ForEachIndex(len(s.Nodes), maxPings, func(i int) {
		roundTrips[i] = measureRoundTrip(ctx, s.Nodes[i], ping) // a node that fails is only not preferred
	})

	nearest, farthest := unknownRoundTrip, time.Duration(0)
	for _, d := range roundTrips {
		if d != unknownRoundTrip {
			nearest, farthest = min(nearest, d), max(farthest, d)
		}
	}
	s.nearNodes, s.farNodes = nil, nil
	for i, d := range roundTrips {
		switch {
		case d == unknownRoundTrip:
		case d <= nearest+max(nearTolerance, nearest/4):
			s.nearNodes = append(s.nearNodes, s.Nodes[i])
		default:
			s.farNodes = append(s.farNodes, s.Nodes[i])
		}
	}
	// A near node also waits for distant replicas, so the farthest node determines the concurrency.
	forDistance := minConcurrency * (1 + int(farthest/concurrencyStep))
	parts := min(forDistance, MaxPartsPerNode*len(s.nearNodes), maxConcurrency)
	if s.Limiter != nil && s.Limiter.Rate > 0 {
		parts = int(min(int64(parts), s.Limiter.Rate/minPartRate))
	}
	s.concurrency = max(parts, minConcurrency)
}

const unknownRoundTrip = time.Duration(math.MaxInt64)

// measureRoundTrip pings a node twice, because a busy machine may delay one ping. It returns
// unknownRoundTrip if the node does not respond.
func measureRoundTrip(ctx context.Context, node string, ping func(context.Context, string) error) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	shortest := unknownRoundTrip
	for range 2 {
		start := time.Now()
		if ping(ctx, node) != nil {
			break
		}
		shortest = min(shortest, time.Since(start)/2) // opening the connection takes one round trip
	}
	return shortest
}

// Concurrency returns how many parts should be read concurrently. It is 1 before MeasureDistances.
func (s *Source) Concurrency() int { return max(1, s.concurrency) }

// pickNode returns the next node in turn. A retry may go to any node. A first attempt goes to a near
// node, or to a far one if all near nodes failed recently.
func (s *Source) pickNode(isRetry bool) string {
	if isRetry || len(s.nearNodes) == 0 {
		return s.Nodes[int(s.nextNode.Add(1))%len(s.Nodes)]
	}
	nodes := s.skipFailedNodes(s.nearNodes)
	if len(nodes) == 0 {
		nodes = s.skipFailedNodes(s.farNodes)
	}
	if len(nodes) == 0 {
		nodes = s.nearNodes
	}
	return nodes[int(s.nextNearNode.Add(1))%len(nodes)]
}

// skipFailedNodes returns the nodes that have not failed within avoidFailedFor.
func (s *Source) skipFailedNodes(nodes []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		at, failed := s.failedAt[node]
		return failed && time.Since(at) < avoidFailedFor
	})
}

// recordFailure makes pickNode avoid a node. isUnreachable is false if the node has responded with an error of its own.
// Only an unreachable node is also avoided as the witness of a Gap (gapFilter).
func (s *Source) recordFailure(node string, isUnreachable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failedAt == nil {
		s.failedAt, s.unreachableAt = map[string]time.Time{}, map[string]time.Time{}
	}
	s.failedAt[node] = time.Now()
	if isUnreachable {
		s.unreachableAt[node] = time.Now()
	}
}
