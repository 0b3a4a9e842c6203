package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/nsstats"
)

// countLimit is how long members may take to count keys while these can be changed; then it
// is as long as the change of a regime may last.
const countLimit = time.Minute

// Namespaces implements api.Operator.
func (o *Operator) Namespaces(ctx context.Context) (api.NamespaceList, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.NamespaceList{}, ErrNoTopology
	}
	return o.describeNamespaces(ctx, top), nil
}

// describeNamespaces adds up what all nodes tell of the namespaces.
func (o *Operator) describeNamespaces(ctx context.Context, top *topology.Topology) api.NamespaceList {
	reports := namespacesMethod.CallAll(ctx, o.cfg.RPC, top.NodeIDs(), o.cfg.Nodes.IsReachable, reportTimeout, rpc.Empty{})
	out, sum, oldest := api.NamespaceList{N: top.N, Unresponsive: []string{}}, map[string]nsstats.Stats{}, o.cfg.Now()
	for i, r := range reports {
		if r == nil {
			out.Unresponsive = append(out.Unresponsive, top.Nodes[i].ID.String())
			continue
		}
		oldest = min(oldest, r.CountedAt)
		for prefix, f := range r.Stats {
			all := sum[prefix]
			all.Add(f)
			sum[prefix] = all
		}
	}
	if oldest > 0 {
		ago := float64(o.cfg.Now()-oldest) / 1000
		out.CountAgeSeconds = &ago
	}
	out.Namespaces = DescribeNamespaces(top, api.NewFaultTolerance(top, o.cfg.Nodes.IsReachable, o.cfg.Nodes.IsFull), sum)
	return out
}

// DescribeNamespaces are all namespaces, and first all other keys.
func DescribeNamespaces(top *topology.Topology, s *api.FaultTolerance, of map[string]nsstats.Stats) []api.Namespace {
	survives := map[string]int{} // where it is not as of all other keys
	for _, n := range s.Namespaces {
		for _, prefix := range n.Prefixes {
			survives[prefix] = n.Nodes
		}
	}
	out := make([]api.Namespace, 0, len(top.Namespaces)+1)
	add := func(to api.Namespace, regime topology.Mode) {
		f := of[to.Prefix]
		to.Keys, to.Bytes, to.KeysWithSiblings, to.Operations, to.Conflicts = f.Keys, f.Bytes, f.Siblings, f.Operations, f.Conflicts
		to.Mode, to.ToleratedFailures = string(regime), s.ToleratedFailures()
		if n, ok := survives[to.Prefix]; ok {
			to.ToleratedFailures = n
		}
		out = append(out, to)
	}
	if top.DefaultNamespace() == nil {
		add(api.Namespace{R: top.R, W: top.W}, top.Mode(nil))
	}
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		add(api.Namespace{Prefix: string(ns.Prefix), R: ns.R, W: ns.W, Siblings: ns.Siblings, ModeChanging: ns.Change != nil}, top.Mode(ns))
	}
	return out
}

// SetNamespace implements api.Operator.
func (o *Operator) SetNamespace(ctx context.Context, w api.NamespaceRequest) (api.NamespaceList, error) {
	top, err := o.setQuorum(ctx, w)
	if err == nil && w.Action == "set" && w.Siblings != nil {
		top, err = o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
			next, err := t.SetSiblings([]byte(w.Prefix), *w.Siblings)
			return next, refusedNamespace(err)
		})
	}
	if err != nil {
		return api.NamespaceList{}, err
	}
	o.known(ctx, top)
	return o.describeNamespaces(ctx, top), nil
}

// setQuorum has a namespace have the R and W that are wanted, or not be there.
func (o *Operator) setQuorum(ctx context.Context, w api.NamespaceRequest) (*topology.Topology, error) {
	change, err := o.namespaceChange(w)
	if err != nil {
		return nil, err
	}
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return nil, ErrNoTopology
	}
	next, err := change(top)
	if err != nil {
		return nil, err
	}
	run, prefix := o.cfg.Now(), []byte(w.Prefix)
	if next.ChangingNamespace() != nil { // its keys can still be changed while this is found out
		limit, cancel := context.WithTimeout(ctx, countLimit)
		defer cancel()
		if err := o.empty(limit, top, nsstats.CountRequest{ID: run, Prefix: prefix}); err != nil {
			return nil, err
		}
		run = o.cfg.Now()
	}
	begun, err := o.decide(ctx, change)
	if err != nil || begun.ChangingNamespace() == nil {
		return begun, err
	}
	ended, err := o.switchRegime(ctx, begun, nsstats.CountRequest{ID: run + 1, Prefix: prefix})
	if err != nil {
		return nil, errors.Join(err, o.cancelRegimeChange(ctx, begun))
	}
	return ended, nil
}

// knownLimit is how long members are waited for that have yet to hear of a new namespace.
const knownLimit = 5 * time.Second

// known waits until all members know a topology, so that who was told that keys are always
// writable finds them so, whomever he asks.
func (o *Operator) known(ctx context.Context, top *topology.Topology) {
	ctx, cancel := context.WithTimeout(ctx, knownLimit)
	defer cancel()
	var all sync.WaitGroup
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			continue
		}
		all.Go(func() {
			if _, err := o.askKeys(ctx, m.ID, nsstats.CountRequest{Epoch: top.Epoch, Done: true}); err != nil {
				o.cfg.Log.Warn("a node has not yet acknowledged a topology change", "node", m.ID, "err", err)
			}
		})
	}
	all.Wait()
}

// namespaceChange is what a wish makes of a topology.
func (o *Operator) namespaceChange(w api.NamespaceRequest) (func(*topology.Topology) (topology.Topology, error), error) {
	prefix := []byte(w.Prefix)
	switch {
	case strings.ContainsRune(w.Prefix, utf8.RuneError):
		return nil, fmt.Errorf("%w: the prefix must be valid UTF-8", api.ErrBadRequest)
	case w.Action == "remove":
		return func(t *topology.Topology) (topology.Topology, error) {
			next, err := t.RemoveNamespace(prefix, o.cfg.Now())
			return next, refusedNamespace(err)
		}, nil
	case w.Action != "set":
		return nil, fmt.Errorf("%w: unknown action %q: must be set or remove", api.ErrBadRequest, w.Action)
	}
	return func(t *topology.Topology) (topology.Topology, error) {
		next, err := t.SetNamespace(prefix, w.R, w.W, o.cfg.Now())
		return next, refusedNamespace(err)
	}, nil
}

// refusedNamespace tells whether a change makes no sense, or only cannot be now.
func refusedNamespace(err error) error {
	if err == nil {
		return nil
	}
	kind := api.ErrBadRequest
	if errors.Is(err, topology.ErrMigrating) || errors.Is(err, topology.ErrModeChanging) || errors.Is(err, topology.ErrReplicasChanging) || errors.Is(err, topology.ErrNamespacesUnsupported) {
		kind = api.ErrConflict
	}
	return fmt.Errorf("%w: %s", kind, strings.TrimPrefix(err.Error(), "topology: "))
}

// switchRegime ends the change of a regime when no member holds a key of the namespace.
func (o *Operator) switchRegime(ctx context.Context, begun *topology.Topology, q nsstats.CountRequest) (*topology.Topology, error) {
	ctx, cancel := context.WithDeadline(ctx, time.Now().Add(time.Duration(begun.ChangingNamespace().Change.Deadline-o.cfg.Now())*time.Millisecond))
	defer cancel()
	for top := begun; ; {
		q.Epoch = top.Epoch
		counts, err := o.countNone(ctx, top, q)
		if err != nil {
			return nil, err
		}
		again := false
		next, err := o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
			if t.ChangingNamespace() == nil || t.ModeEpoch != begun.ModeEpoch {
				return topology.Topology{}, fmt.Errorf("%w: the change timed out and was cancelled", api.ErrConflict)
			}
			again = len(t.Nodes) != len(top.Nodes) || t.Epoch != top.Epoch
			next, err := t.CommitModeChange(counts)
			return next, refusedNamespace(err)
		})
		if err == nil || !again || ctx.Err() != nil {
			return next, err
		}
		top = o.cfg.Managers.LatestTopology(ctx) // somebody has joined, or come back
	}
}

// cancelRegimeChange has the namespace be as before. If that fails the steward does so later.
func (o *Operator) cancelRegimeChange(ctx context.Context, begun *topology.Topology) error {
	_, err := o.decide(context.WithoutCancel(ctx), func(t *topology.Topology) (topology.Topology, error) {
		if t.ChangingNamespace() == nil || t.ModeEpoch != begun.ModeEpoch {
			return topology.Topology{}, errIdle
		}
		return t.CancelModeChange()
	})
	if err == nil || errors.Is(err, errIdle) {
		return nil
	}
	return fmt.Errorf("failed to cancel the change, so the namespace rejects writes for up to a minute: %w", err)
}

// lateLimit is for how long replicas are waited for that may have missed a delete.
const lateLimit = 5 * time.Second

// empty is an error if there are keys of a namespace.
func (o *Operator) empty(ctx context.Context, top *topology.Topology, q nsstats.CountRequest) error {
	for began := time.Now(); ; q.ID++ {
		counts, err := o.countNone(ctx, top, q)
		with := 0
		for _, c := range counts {
			if c.Keys > 0 {
				with++
			}
		}
		if with == 0 || with >= min(top.N, len(top.Nodes)) || time.Since(began) > lateLimit {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(lateLimit / 20):
		}
	}
}

// which says of keys that they are of the namespace with a prefix.
func which(prefix []byte) string {
	if len(prefix) == 0 {
		return "have no other namespace"
	}
	return fmt.Sprintf("start with %q", prefix)
}

// countNone has all members count the keys of a namespace, and is an error if one has any.
func (o *Operator) countNone(ctx context.Context, top *topology.Topology, q nsstats.CountRequest) ([]topology.KeyCount, error) {
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			how := ""
			if slices.Contains(top.HandoffPending(), m.ID) {
				how = " --give-up-lost"
			}
			return nil, fmt.Errorf("%w: node %v is unreachable and may store keys that %s. Restart it, or run 'unkai detach %v%s'", api.ErrConflict, m.ID, which(q.Prefix), m.ID, how)
		}
	}
	counts, errs := make([]topology.KeyCount, len(top.Nodes)), make([]error, len(top.Nodes))
	var all sync.WaitGroup
	for i, m := range top.Nodes {
		all.Go(func() { counts[i], errs[i] = o.countAt(ctx, m.ID, q) })
	}
	all.Wait()
	most := int64(0)
	for _, c := range counts {
		most = max(most, c.Keys)
	}
	if most > 0 {
		return counts, fmt.Errorf("%w: at least %d keys %s, and the consistency mode of existing keys cannot change. Delete them or choose an unused prefix", api.ErrConflict, most, which(q.Prefix))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return counts, nil
}

func (o *Operator) countAt(ctx context.Context, id unkai.NodeID, q nsstats.CountRequest) (topology.KeyCount, error) {
	a, err := o.askKeys(ctx, id, q)
	if err == nil && a.Error != "" {
		err = fmt.Errorf("node %v cannot count its keys: %s", id, a.Error)
	}
	return topology.KeyCount{Node: id, Epoch: a.Epoch, Keys: a.Keys}, err
}

// askAgain is how often a node is asked that has yet to count.
const askAgain = 50 * time.Millisecond

// askKeys waits until a node has answered how many keys of a namespace it holds.
func (o *Operator) askKeys(ctx context.Context, id unkai.NodeID, q nsstats.CountRequest) (a nsstats.CountRequest, err error) {
	for {
		a, err = keyCountMethod.Call(ctx, o.cfg.RPC, id, q)
		if err == nil && a.Done {
			return a, nil
		}
		select { // it may be behind, or busy
		case <-ctx.Done():
			return a, fmt.Errorf("node %v did not report its key count: %w", id, errors.Join(err, ctx.Err()))
		case <-time.After(askAgain):
		}
	}
}
