package backup

import (
	"errors"
	"slices"
	"time"
)

// If the cluster cannot supply some keys of a part, [Source.FetchPart] skips them and records a [Gap]. This file
// makes sure that it does so only after a timeout, and after several nodes have failed. Once it has skipped keys,
// later Gaps need no timeout. For a single unreadable key, one node's report is enough.

// maxGapWitnesses is how many nodes must fail to read a range before it is skipped. One node alone
// may be on the wrong side of a network partition. If fewer nodes are reachable, the failure of all of them is
// enough.
const maxGapWitnesses = 5

var errUnconfirmedGap = errors.New("another node may be able to read these keys")

// gapFilter decides when the fetch of one part skips keys and writes a Gap instead. It allows Gaps once the nodes
// have reported errors for Source.GapTimeout. A node that then sends a Gap is a witness. The filter repeats the
// request at other nodes until the Gap has enough witnesses.
type gapFilter struct {
	source  *Source
	request *Request
	to      receiver

	failingSince time.Time // of the first clusterError since the last progress
	bucket       int       // of the last gap that a node sent
	witnesses    []string  // the nodes that could not read that bucket
	nextNode     string    // the node that is to confirm the gap
}

// dataLossOf returns the suspect and lost buckets of a part. They result from 'unkai recover' or
// --give-up-lost. A suspect bucket may lack acknowledged writes, and a lost bucket has restarted empty.
func (s *Source) dataLossOf(part int) (gaps []Gap) {
	hashes := Ranges{partRange(part, s.Parts)}
	for i := range s.DataLoss {
		if hashes.Contains(s.DataLoss[i].First) {
			gaps = append(gaps, s.DataLoss[i])
		}
	}
	return gaps
}

// writeDataLoss passes the part's suspect and lost buckets to the receiver.
// It also sets KnowsDataLoss, without which a node ends such a part with an error.
func (f *gapFilter) writeDataLoss() error {
	for _, g := range f.source.dataLossOf(f.request.Part) {
		f.request.KnowsDataLoss = true
		if err := f.to.WriteGap(&g); err != nil {
			return err
		}
	}
	return nil
}

// prepareAttempt sets AllowGaps in the request, and returns the node to send it to.
func (f *gapFilter) prepareAttempt(isRetry bool) (node string) {
	s := f.source
	timedOut := !f.failingSince.IsZero() && time.Since(f.failingSince) >= s.GapTimeout
	f.request.AllowGaps = s.GapTimeout > 0 && (timedOut || s.hasSkipped.Load())
	if f.nextNode != "" {
		node = f.nextNode
		f.nextNode = ""
		return node
	}
	return s.pickNode(isRetry)
}

// recordFailure records the error that ended an attempt.
// A clusterError comes from a node that has responded, but usually cannot read the next keys. After any other
// error, the node counts as unreachable.
func (f *gapFilter) recordFailure(node string, err error, madeProgress bool) {
	_, hasResponded := errors.AsType[clusterError](err)
	f.source.recordFailure(node, !hasResponded)
	if hasResponded && (madeProgress || f.failingSince.IsZero()) {
		f.failingSince = time.Now()
	}
}

// handleGap writes a Gap to the receiver, or returns errUnconfirmedGap. A single unreadable key needs no
// confirmation, because the node has reached a quorum of its bucket.
func (f *gapFilter) handleGap(node string, g *Gap) error {
	if g.Cause != GapUnreadableKey {
		if g.Bucket != f.bucket {
			f.bucket, f.witnesses = g.Bucket, nil
		}
		f.witnesses = append(f.witnesses, node)
		f.nextNode = f.pickWitness()
		if f.nextNode != "" {
			return errUnconfirmedGap
		}
	}
	f.source.hasSkipped.Store(true)
	if err := f.to.WriteGap(g); err != nil {
		return PermanentError{err}
	}
	last := f.request.Hashes(f.source.Parts).Last
	f.request.FirstHash = min(g.Last, last-1) + 1 // a retry starts after the Gap, but within the request
	return nil
}

// pickWitness returns a node that has not tried to read the bucket, or "" if enough have.
func (f *gapFilter) pickWitness() string {
	if len(f.witnesses) >= maxGapWitnesses {
		return ""
	}
	s := f.source
	s.mu.Lock()
	defer s.mu.Unlock()
	candidates := slices.Concat(s.nearNodes, s.farNodes)
	if len(candidates) == 0 {
		candidates = slices.Clone(s.Nodes)
	}
	candidates = slices.DeleteFunc(candidates, func(node string) bool {
		return slices.Contains(f.witnesses, node) || time.Since(s.unreachableAt[node]) < avoidFailedFor
	})
	if len(candidates) == 0 {
		return ""
	}
	// Spread the witnesses over the list, so that they include far nodes.
	return candidates[(len(candidates)-1)*len(f.witnesses)/(maxGapWitnesses-1)]
}
