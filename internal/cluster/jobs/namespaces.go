package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/verdict"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/nsstats"
)

// A namespace's quorums determine its consistency mode. The modes store different records, so a namespace changes
// its mode only while it is empty, in the steps that the package comment lists. Turning hash tags on or off takes
// the same steps.

// precheckTimeout limits the key count that precedes a mode change, while the namespace is still
// writable. The count during the change is limited by the change's deadline.
const precheckTimeout = time.Minute

// Namespaces implements api.Operator.
func (o *Operator) Namespaces(ctx context.Context) (api.NamespaceList, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.NamespaceList{}, ErrNoTopology
	}
	return o.describeNamespaces(ctx, top), nil
}

func (o *Operator) describeNamespaces(ctx context.Context, top *topology.Topology) api.NamespaceList {
	ids := top.NodeIDs()
	reports := namespacesMethod.CallAll(ctx, o.cfg.RPC, ids, o.cfg.Nodes.IsReachable, reportTimeout, rpc.Empty{})
	out := api.NamespaceList{N: top.N, Unresponsive: []string{}, Flushes: listFlushes(&top.FlushTable)}
	totals := map[string]nsstats.Stats{}
	oldest := o.cfg.Now()
	for i, r := range reports {
		if r == nil {
			out.Unresponsive = append(out.Unresponsive, top.Nodes[i].ID.String())
			continue
		}
		oldest = min(oldest, r.CountedAt)
		for prefix, f := range r.Stats {
			total := totals[prefix]
			total.Add(f)
			totals[prefix] = total
		}
	}
	if oldest > 0 { // CountedAt is 0 on a node whose count is incomplete
		ago := float64(o.cfg.Now()-oldest) / 1000
		out.CountAgeSeconds = &ago
	}
	tolerance := verdict.NewFaultTolerance(top, o.cfg.Nodes.IsReachable, o.cfg.Nodes.IsFull, o.cfg.Nodes.StoreFaults())
	out.Namespaces = DescribeNamespaces(&top.View, tolerance, totals)
	return out
}

// DescribeNamespaces describes all namespaces. The first entry covers the keys that belong to no
// other namespace.
func DescribeNamespaces(
	top *topology.View, tolerance *api.FaultTolerance, stats map[string]nsstats.Stats,
) []api.Namespace {
	toleranceByPrefix := map[string]int{} // only namespaces that differ from the default
	for _, n := range tolerance.Namespaces {
		for _, prefix := range n.Prefixes {
			toleranceByPrefix[prefix] = n.Nodes
		}
	}
	out := make([]api.Namespace, 0, len(top.Namespaces)+1)
	add := func(entry api.Namespace, mode topology.Mode) {
		f := stats[entry.Prefix]
		entry.Keys = f.Keys
		entry.Bytes = f.Bytes
		entry.KeysWithSiblings = f.Siblings
		entry.Operations = f.Operations
		entry.Conflicts = f.Conflicts
		entry.Evictions = f.Evictions
		entry.Mode = string(mode)
		entry.ToleratedFailures = tolerance.ToleratedFailures()
		if n, ok := toleranceByPrefix[entry.Prefix]; ok {
			entry.ToleratedFailures = n
		}
		out = append(out, entry)
	}
	if top.DefaultNamespace() == nil {
		add(api.Namespace{R: top.R, W: top.W}, top.Mode(nil))
	}
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		add(api.Namespace{
			Prefix:        string(ns.Prefix),
			R:             ns.R,
			W:             ns.W,
			ClusterQuorum: ns.ClusterQuorum,
			Siblings:      ns.Siblings,
			ModeChanging:  ns.Change != nil,
			MaxTTLSeconds: ns.MaxTTL / 1000,
			MaxBytes:      ns.MaxBytes,
			Evict:         ns.Evict,
			Home:          ns.Home,
			Local:         ns.Local,
			HashTags:      ns.HashTags,
		}, top.Mode(ns))
	}
	return out
}

// SetNamespace implements api.Operator.
func (o *Operator) SetNamespace(ctx context.Context, req api.NamespaceRequest) (api.NamespaceList, error) {
	top, err := o.changeNamespace(ctx, req)
	// A mode change does not carry the siblings setting, so that setting needs a second topology change.
	if err == nil && req.Action == "set" && req.Siblings != nil && returnsSiblings(&top.View, req.Prefix) != *req.Siblings {
		top, err = o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
			if ns := t.Namespace([]byte(req.Prefix)); ns == nil || string(ns.Prefix) != req.Prefix {
				return topology.Topology{}, classifyNamespaceError(topology.ErrNoNamespace) // It has just been removed
			}
			update := topology.NamespaceUpdate{Siblings: req.Siblings}
			next, err := t.UpdateNamespace([]byte(req.Prefix), update, o.cfg.Now())
			return next, classifyNamespaceError(err)
		})
	}
	if err != nil {
		return api.NamespaceList{}, err
	}
	o.awaitPropagation(ctx, &top.View)
	return o.describeNamespaces(ctx, top), nil
}

func listFlushes(t *topology.FlushTable) (flushes []api.Flush) {
	if t.FlushEpoch != 0 {
		flushes = append(flushes, api.Flush{Prefix: []byte{}, Epoch: uint32(t.FlushEpoch)})
	}
	for _, f := range t.FlushedPrefixes {
		flushes = append(flushes, api.Flush{Prefix: f.Prefix, Epoch: uint32(f.Epoch)})
	}
	return flushes
}

func returnsSiblings(top *topology.View, prefix string) bool {
	ns := top.Namespace([]byte(prefix))
	return ns != nil && ns.Siblings
}

// changeNamespace updates or removes a namespace. If that changes the consistency mode, the
// namespace must be empty.
func (o *Operator) changeNamespace(ctx context.Context, req api.NamespaceRequest) (*topology.Topology, error) {
	change, err := o.parseNamespaceRequest(req)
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
	// A node returns its previous result for a repeated count ID, so a new count needs a new ID or a later epoch.
	countID, prefix := o.cfg.Now(), []byte(req.Prefix)
	if next.ChangingNamespace() != nil { // check first, without blocking writes
		checkCtx, cancel := context.WithTimeout(ctx, precheckTimeout)
		defer cancel()
		if err := o.checkEmpty(checkCtx, top, nsstats.CountRequest{ID: countID, Prefix: prefix}); err != nil {
			return nil, err
		}
		countID = o.cfg.Now()
	}
	started, err := o.cfg.Managers.ChangeTopology(ctx, change)
	if err != nil || started.ChangingNamespace() == nil {
		return started, err
	}
	ended, err := o.commitModeChange(ctx, started, nsstats.CountRequest{ID: countID + 1, Prefix: prefix})
	if err != nil {
		return nil, errors.Join(err, o.cancelModeChange(ctx, started))
	}
	return ended, nil
}

// propagationTimeout limits awaitPropagation. The change is committed, so a timeout is not an error.
const propagationTimeout = 5 * time.Second

// awaitPropagation waits until all reachable members have top, so that a client sees an
// acknowledged change on every node. It logs the members that time out.
func (o *Operator) awaitPropagation(ctx context.Context, top *topology.View) {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	wait.ForEach(top.Nodes, func(_ int, m topology.Node) {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			return
		}
		// A request that is already done starts no count. It only waits for the node to reach the epoch.
		if _, err := o.pollKeyCount(ctx, m.ID, nsstats.CountRequest{Epoch: top.Epoch, Done: true}); err != nil {
			o.cfg.Log.Warn("a node has not yet acknowledged a topology change", "node", m.ID, "err", err)
		}
	})
}

func (o *Operator) parseNamespaceRequest(req api.NamespaceRequest) (topology.Edit, error) {
	prefix := []byte(req.Prefix)
	switch {
	case strings.ContainsRune(req.Prefix, utf8.RuneError):
		return nil, fmt.Errorf("%w: the prefix must be valid UTF-8", api.ErrBadRequest)
	case req.Action == "remove":
		return func(t *topology.Topology) (topology.Topology, error) {
			if t.RemovalEnablesEviction(prefix) && !req.AllowEviction {
				return topology.Topology{}, fmt.Errorf(
					"%w: keys that %s would join a cache namespace and could be evicted; to confirm, "+
						"run 'unkai namespace remove' of this release or send allow_eviction",
					api.ErrConflict, describePrefix(prefix))
			}
			next, err := t.RemoveNamespace(prefix, o.cfg.Now())
			return next, classifyNamespaceError(err)
		}, nil
	case req.Action != "set":
		return nil, fmt.Errorf("%w: unknown action %q: must be set or remove", api.ErrBadRequest, req.Action)
	case req.R == 0 && req.W == 0 && req.Siblings == nil && !req.HasSettings():
		return nil, fmt.Errorf("%w: the request names no setting to change", api.ErrBadRequest)
	}
	update := topology.NamespaceUpdate{
		R:        req.R,
		W:        req.W,
		Siblings: req.Siblings,
		MaxBytes: req.MaxBytes,
		Evict:    req.Evict,
		Home:     req.Home,
		Local:    req.Local,
		HashTags: req.HashTags,
	}
	if req.MaxTTLSeconds != nil { // The bounds prevent an overflow, and keep an invalid value invalid.
		update.MaxTTL = new(1000 * min(max(*req.MaxTTLSeconds, -1), topology.MaxMaxTTL))
	}
	return func(t *topology.Topology) (topology.Topology, error) {
		next, err := t.UpdateNamespace(prefix, update, o.cfg.Now())
		return next, classifyNamespaceError(err)
	}, nil
}

func classifyNamespaceError(err error) error {
	return classifyError(err, topology.ErrMigrating, topology.ErrModeChanging, topology.ErrReplicasChanging,
		topology.ErrIndexOverGroups, topology.ErrFlushSplitsGroups)
}

// commitModeChange commits a consistency mode change if no member has a key in the namespace.
// started.ModeEpoch is the epoch in which the change started, and distinguishes it from a later change.
func (o *Operator) commitModeChange(
	ctx context.Context, started *topology.Topology, countReq nsstats.CountRequest,
) (*topology.Topology, error) {
	remaining := time.Duration(started.ChangingNamespace().Change.Deadline-o.cfg.Now()) * time.Millisecond
	ctx, cancel := context.WithDeadline(ctx, time.Now().Add(remaining))
	defer cancel()
	for top := started; ; {
		// A member starts counting once it has reached this epoch, in which the namespace rejects writes.
		countReq.Epoch = top.Epoch
		counts, err := o.countExpectingEmpty(ctx, top, countReq)
		if err != nil {
			return nil, err
		}
		topologyChanged := false
		next, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
			if t.ChangingNamespace() == nil || t.ModeEpoch != started.ModeEpoch {
				return topology.Topology{}, fmt.Errorf("%w: the change timed out and was cancelled", api.ErrConflict)
			}
			topologyChanged = len(t.Nodes) != len(top.Nodes) || t.Epoch != top.Epoch
			next, err := t.CommitModeChange(counts)
			return next, classifyNamespaceError(err)
		})
		if err == nil || !topologyChanged || ctx.Err() != nil {
			return next, err
		}
		top = o.cfg.Managers.LatestTopology(ctx) // a node joined or returned, so count again
	}
}

// cancelModeChange restores the namespace's previous mode. If this fails, the controller does so
// after the deadline.
func (o *Operator) cancelModeChange(ctx context.Context, started *topology.Topology) error {
	ctx = context.WithoutCancel(ctx)
	_, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if t.ChangingNamespace() == nil || t.ModeEpoch != started.ModeEpoch {
			return topology.Topology{}, topology.ErrNoChange
		}
		return t.CancelModeChange()
	})
	if err == nil || errors.Is(err, topology.ErrNoChange) {
		return nil
	}
	return fmt.Errorf("failed to cancel the change, so the namespace rejects writes for up to a minute: %w", err)
}

// missedDeleteTimeout is how long checkEmpty waits for replicas to catch up with a delete.
// Keys that remain after that fail the mode change.
const missedDeleteTimeout = 5 * time.Second

// checkEmpty returns an error if the namespace has keys. It retries while fewer than N nodes have
// keys, because those nodes may only have missed a delete.
func (o *Operator) checkEmpty(ctx context.Context, top *topology.Topology, countReq nsstats.CountRequest) error {
	for start := time.Now(); ; countReq.ID++ {
		counts, err := o.countExpectingEmpty(ctx, top, countReq)
		nodesWithKeys := sliceutil.Count(counts, func(c topology.KeyCount) bool { return c.Keys > 0 })
		if nodesWithKeys == 0 || nodesWithKeys >= min(top.N, len(top.Nodes)) ||
			time.Since(start) > missedDeleteTimeout {
			return err
		}
		if wait.Sleep(ctx, missedDeleteTimeout/20) != nil {
			return err
		}
	}
}

// describePrefix returns a phrase for the keys of a namespace that completes "keys that ...".
func describePrefix(prefix []byte) string {
	if len(prefix) == 0 {
		return "have no other namespace"
	}
	return fmt.Sprintf("start with %q", prefix)
}

// countExpectingEmpty counts a namespace's keys on all members. It fails if any member has one.
func (o *Operator) countExpectingEmpty(
	ctx context.Context, top *topology.Topology, countReq nsstats.CountRequest,
) ([]topology.KeyCount, error) {
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			detachFlag := ""
			if slices.Contains(top.HandoffPending(), m.ID) { // The node is retired, so a plain detach would keep it
				detachFlag = " --disk-lost"
			}
			return nil, fmt.Errorf(
				"%w: node %v is unreachable and may store keys that %s. Restart it, or run 'unkai detach %v%s'",
				api.ErrConflict, m.ID, describePrefix(countReq.Prefix), m.ID, detachFlag)
		}
	}
	counts, errs := make([]topology.KeyCount, len(top.Nodes)), make([]error, len(top.Nodes))
	wait.ForEach(top.Nodes, func(i int, m topology.Node) {
		counts[i], errs[i] = o.countKeysOnNode(ctx, m.ID, countReq)
	})
	maxKeys := int64(0)
	for _, c := range counts {
		maxKeys = max(maxKeys, c.Keys)
	}
	if maxKeys > 0 {
		return counts, fmt.Errorf(
			"%w: at least %d keys %s, and the consistency mode and --hash-tags of existing keys cannot change. "+
				"Choose an unused prefix, or export the keys and import them again; see docs/REDIS.md#convert-existing-keys",
			api.ErrConflict, maxKeys, describePrefix(countReq.Prefix))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return counts, nil
}

func (o *Operator) countKeysOnNode(
	ctx context.Context, id kv.NodeID, countReq nsstats.CountRequest,
) (topology.KeyCount, error) {
	resp, err := o.pollKeyCount(ctx, id, countReq)
	if err == nil && resp.Error != "" {
		err = fmt.Errorf("node %v cannot count its keys: %s", id, resp.Error)
	}
	return topology.KeyCount{Node: id, Epoch: resp.Epoch, Keys: resp.Keys}, err
}

// countPollInterval is the pause before pollKeyCount asks a node again.
const countPollInterval = 50 * time.Millisecond

// pollKeyCount polls a node until the node has counted its keys in a namespace.
func (o *Operator) pollKeyCount(
	ctx context.Context, id kv.NodeID, countReq nsstats.CountRequest,
) (resp nsstats.CountRequest, err error) {
	for {
		resp, err = keyCountMethod.Call(ctx, o.cfg.RPC, id, countReq)
		if err == nil && resp.Done {
			return resp, nil
		}
		if wait.Sleep(ctx, countPollInterval) != nil { // the node may have an older topology or still be counting
			return resp, fmt.Errorf("node %v did not report its key count: %w", id, errors.Join(err, ctx.Err()))
		}
	}
}
