package listing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

const (
	// retryTimeout limits the retries for one bucket. It is long enough to detect a dead node and
	// to propagate a new topology.
	retryTimeout = 4 * time.Second
	// retryInterval is short, because a replica that has rejected a scan soon has a free slot again.
	retryInterval = 20 * time.Millisecond
)

var (
	errNotReplica  = errors.New("the node does not store the bucket in this topology")
	errCorrupt     = errors.New("the node has corrupt records")
	errUnreachable = errors.New("the node appears to be down")
)

// This file sends a bucketListing's request to the replicas of its bucket, under one topology. It waits for enough
// replicas that the responses include every acknowledged write of a strong key. Usually only one replica returns the
// values, and the others return their versions.
//
// The members of a bucket are its current replicas, followed by those to or from which it migrates.

// withRetries calls do until it succeeds, fails permanently, or retryTimeout elapses. An invalid query
// (kv.ErrQuestion) is a permanent failure. A context from WithoutRetries allows one attempt.
func withRetries(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	if ctx.Value(noRetriesKey{}) != nil {
		return do(ctx)
	}
	var prevErr error
	for {
		err := do(ctx)
		if err != nil && prevErr != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return prevErr // The timeout interrupted this attempt, so its error is less informative
		}
		if err == nil || errors.Is(err, kv.ErrQuestion) {
			return err
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			return err
		}
		prevErr = err
	}
}

// consistencyModes reports which modes the keys with these prefixes can have. No prefixes means all
// keys.
func consistencyModes(top *topology.View, prefixes [][]byte) (strong, eventual bool) {
	if len(prefixes) == 0 {
		return top.ModesOfPrefix(nil)
	}
	for _, p := range prefixes {
		s, e := top.ModesOfPrefix(p)
		strong, eventual = strong || s, eventual || e
	}
	return strong, eventual
}

// collectResponses calls replicas until enough have responded: requiredResponses, or
// every member with needsAll. It calls and waits for every reachable member not yet
// tried if callAll is set, the bucket is migrating, or the request may cover always-writable keys.
func (bl *bucketListing) collectResponses(ctx context.Context, callAll bool) error {
	for {
		members := bl.nextTargets(callAll)
		if members == 0 {
			return bl.checkQuorum()
		}
		bl.tried |= members
		valueSource := -1
		if callAll || !bl.hasValues {
			valueSource = bl.pickReplica(members)
		}
		bucketrpc.CallReplicas(bl.route.Members, members, func(i int, id kv.NodeID) error {
			bl.replies[i], bl.errs[i] = bl.callReplica(ctx, id, i == valueSource)
			return nil // bl.errs also keeps the errors of earlier calls
		})
		for i := range bl.replies {
			if members.Has(i) && bl.errs[i] == nil {
				bl.responded = bl.responded.With(i)
				bl.hasValues = bl.hasValues || i == valueSource
			}
		}
		callAll = false
	}
}

// nextTargets returns the members to call next. It prefers the nearest replicas.
func (bl *bucketListing) nextTargets(callAll bool) (m quorum.Mask) {
	view := bl.Peers.Load()
	var untried quorum.Mask
	for i, id := range bl.route.Members {
		if !bl.tried.Has(i) && view.Responds(id) {
			untried = untried.With(i)
		}
	}
	// Leave out the slow replicas, provided that the others, without those that have failed, still form the quorums.
	if !bl.needsAll {
		untried &^= view.Replicas(bl.route).Optional(bl.route, bl.tried&^bl.responded)
	}
	if callAll || bl.needsAll || bl.eventual || bl.route.Migrating {
		return untried
	}
	current := quorum.FirstN(len(bl.route.CurrentReplicas()))
	for range bl.requiredResponses() - (bl.responded & current).Count() {
		if i := bl.pickReplica(untried &^ m); i >= 0 {
			m = m.With(i)
		}
	}
	return m
}

// requiredResponses returns how many current replicas must respond.
// For strong keys, R responses include every acknowledged write. W matching responses also show that a record is
// chosen, so that its key needs no further read.
// For always-writable keys, one response is enough. A backup needs half of the replicas, because a node on the small
// side of a partition could report keys as absent that it has never received.
func (bl *bucketListing) requiredResponses() int {
	switch {
	case bl.strong:
		return max(bl.route.Read.Current.Required, bl.route.Write.Current.Required)
	case bl.isBackup:
		return (len(bl.route.CurrentReplicas()) + 1) / 2
	}
	return 1
}

// pickReplica returns the index of the nearest current replica in m, or -1 if there is none. Among
// equally near ones it returns the local replica, or else the first.
func (bl *bucketListing) pickReplica(m quorum.Mask) int {
	m &= quorum.FirstN(len(bl.route.CurrentReplicas()))
	if i := slices.Index(bl.route.Members, bl.Self); i >= 0 && m.Has(i) {
		return i
	}
	return distance.PickByHash(distance.Nearest(bl.route.Members, m, bl.RoundTripTo), 0)
}

// callReplica sends the request to one replica and returns the response without its status byte.
func (bl *bucketListing) callReplica(ctx context.Context, id kv.NodeID, values bool) ([]byte, error) {
	q := bucketrpc.NewRequest(bucketrpc.MsgListKeys, bl.bucket, bl.route.Epoch)
	q = bl.request.appendTo(q, chooseFlags(bl.query, bl.content, values))
	reply, err := bl.callNode(ctx, id, q)
	if err != nil {
		return nil, err
	}
	in := wire.NewReader(reply)
	switch bucketrpc.Status(in.U8()) {
	case bucketrpc.StatusOK:
		return in.Rest(), nil
	case bucketrpc.StatusUnknown:
		return nil, errCorrupt
	default:
		return nil, errNotReplica
	}
}

// callNode sends a request to a node, or handles it directly if that is this node.
func (l *Lister) callNode(ctx context.Context, id kv.NodeID, q []byte) ([]byte, error) {
	if id != l.Self {
		return l.Call(ctx, id, q)
	}
	return l.localMux.Dispatch(q)
}

// checkQuorum returns nil if enough replicas have responded, or else an error that lists the
// missing ones.
func (bl *bucketListing) checkQuorum() error {
	replicas, required := bl.route.CurrentReplicas(), bl.requiredResponses()
	if bl.needsAll {
		replicas, required = bl.route.Members, len(bl.route.Members)
	}
	have := (bl.responded & quorum.FirstN(len(replicas))).Count()
	if have >= required {
		return nil
	}
	var causes []error
	for i, id := range replicas {
		switch {
		case bl.responded.Has(i):
		case id == 0:
			causes = append(causes, errors.New("a replica is lost"))
		case bl.errs[i] != nil:
			causes = append(causes, fmt.Errorf("node %v: %w", id, bl.errs[i]))
		default:
			causes = append(causes, fmt.Errorf("node %v: %w", id, errUnreachable))
		}
	}
	return fmt.Errorf("cannot list the keys of bucket %d: %d of its %d replicas must respond, but %d did: %w",
		bl.bucket, required, len(replicas), have, errors.Join(causes...))
}
