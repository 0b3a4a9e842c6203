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

// quorumCall sends one request to the replicas of a bucket, under one topology. Listings and backups use
// it. It waits for enough replicas that the responses include every acknowledged write of a strong key.
// Usually only one replica returns the values, and the others return their versions.
//
// The members of a bucket are its current replicas, followed by those to or from which it migrates.
type quorumCall struct {
	*Lister
	purpose
	// body encodes the request after the bucket and its epoch. values is true for the replica that
	// is to return the values.
	body      func(values bool) []byte
	kind      bucketrpc.Kind
	bucket    kv.Bucket
	top       *topology.View
	route     *topology.Route
	strong    bool        // The request may cover strong keys
	eventual  bool        // The request may cover always-writable keys
	needsAll  bool        // Every member must respond
	tried     quorum.Mask // Members that were called
	responded quorum.Mask // Those of them that succeeded
	hasValues bool        // A replica has returned the values
	replies   [][]byte    // By member, without the status byte
	errs      []error     // By member
}

func (l *Lister) newQuorumCall(
	k bucketrpc.Kind, b kv.Bucket, prefixes [][]byte, body func(values bool) []byte,
) *quorumCall {
	top := l.View()
	p := &quorumCall{Lister: l, kind: k, body: body, bucket: b, top: top, route: top.Route(b)}
	p.errs, p.replies = make([]error, len(p.route.Members)), make([][]byte, len(p.route.Members))
	p.strong, p.eventual = consistencyModes(top, prefixes)
	return p
}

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
func (p *quorumCall) collectResponses(ctx context.Context, callAll bool) error {
	for {
		members := p.nextTargets(callAll)
		if members == 0 {
			return p.checkQuorum()
		}
		p.tried |= members
		valueSource := -1
		if callAll || !p.hasValues {
			valueSource = p.pickReplica(members)
		}
		bucketrpc.CallReplicas(p.route.Members, members, func(i int, id kv.NodeID) error {
			p.replies[i], p.errs[i] = p.callReplica(ctx, id, i == valueSource)
			return nil // p.errs also keeps the errors of earlier calls
		})
		for i := range p.replies {
			if members.Has(i) && p.errs[i] == nil {
				p.responded = p.responded.With(i)
				p.hasValues = p.hasValues || i == valueSource
			}
		}
		callAll = false
	}
}

// nextTargets returns the members to call next. It prefers the nearest replicas.
func (p *quorumCall) nextTargets(callAll bool) (m quorum.Mask) {
	view := p.Peers.Load()
	var untried quorum.Mask
	for i, id := range p.route.Members {
		if !p.tried.Has(i) && view.Responds(id) {
			untried = untried.With(i)
		}
	}
	if !p.needsAll {
		untried &^= view.Replicas(p.route).Optional(p.route, p.tried&^p.responded)
	}
	if callAll || p.needsAll || p.eventual || p.route.Migrating {
		return untried
	}
	current := quorum.FirstN(len(p.route.CurrentReplicas()))
	for range p.requiredResponses() - (p.responded & current).Count() {
		if i := p.pickReplica(untried &^ m); i >= 0 {
			m = m.With(i)
		}
	}
	return m
}

// requiredResponses returns how many current replicas must respond.
// For strong keys, R responses include every acknowledged write. W matching responses also show that a record is
// chosen, so that its key needs no further read.
func (p *quorumCall) requiredResponses() int {
	switch {
	case p.strong:
		return max(p.route.Read.Current.Required, p.route.Write.Current.Required)
	case p.isBackup:
		return (len(p.route.CurrentReplicas()) + 1) / 2
	}
	return 1
}

// pickReplica returns the index of the nearest current replica in m, or -1 if there is none. Among
// equally near ones it returns the local replica, or else the first.
func (p *quorumCall) pickReplica(m quorum.Mask) int {
	m &= quorum.FirstN(len(p.route.CurrentReplicas()))
	if i := slices.Index(p.route.Members, p.Self); i >= 0 && m.Has(i) {
		return i
	}
	return distance.PickByHash(distance.Nearest(p.route.Members, m, p.RoundTripTo), 0)
}

// callReplica sends the request to one replica and returns the response without its status byte.
func (p *quorumCall) callReplica(ctx context.Context, id kv.NodeID, values bool) ([]byte, error) {
	q := append(bucketrpc.NewRequest(p.kind, p.bucket, p.route.Epoch), p.body(values)...)
	reply, err := p.callNode(ctx, id, q)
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
	l.localMuxOnce.Do(func() {
		l.localMux = bucketrpc.Mux{}
		l.RegisterHandlers(l.localMux)
	})
	return l.localMux.Dispatch(q)
}

// checkQuorum returns nil if enough replicas have responded, or else an error that lists the
// missing ones.
func (p *quorumCall) checkQuorum() error {
	replicas, required := p.route.CurrentReplicas(), p.requiredResponses()
	if p.needsAll {
		replicas, required = p.route.Members, len(p.route.Members)
	}
	have := (p.responded & quorum.FirstN(len(replicas))).Count()
	if have >= required {
		return nil
	}
	var causes []error
	for i, id := range replicas {
		switch {
		case p.responded.Has(i):
		case id == 0:
			causes = append(causes, errors.New("a replica is lost"))
		case p.errs[i] != nil:
			causes = append(causes, fmt.Errorf("node %v: %w", id, p.errs[i]))
		default:
			causes = append(causes, fmt.Errorf("node %v: %w", id, errUnreachable))
		}
	}
	return fmt.Errorf("cannot list the keys of bucket %d: %d of its %d replicas must respond, but %d did: %w",
		p.bucket, required, len(replicas), have, errors.Join(causes...))
}
