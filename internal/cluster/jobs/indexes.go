package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/indexes"
)

// Indexes implements api.Operator.
func (o *Operator) Indexes(ctx context.Context) (api.IndexList, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.IndexList{}, ErrNoTopology
	}
	return o.describeIndexes(ctx, top), nil
}

// ChangeIndexes implements api.Operator.
func (o *Operator) ChangeIndexes(ctx context.Context, w api.IndexRequest) (api.IndexList, error) {
	if strings.ContainsRune(w.Prefix+w.Field, utf8.RuneError) {
		return api.IndexList{}, fmt.Errorf("%w: the prefix and field must be valid UTF-8", api.ErrBadRequest)
	}
	var change func(t *topology.Topology, prefix []byte, field string) (topology.Topology, error)
	switch w.Action {
	case "add":
		change = (*topology.Topology).AddIndex
	case "remove":
		change = (*topology.Topology).RemoveIndex
	default:
		return api.IndexList{}, fmt.Errorf("%w: unknown action %q: must be add or remove", api.ErrBadRequest, w.Action)
	}
	top, err := o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, err := change(t, []byte(w.Prefix), w.Field)
		return next, refusedIndex(err)
	})
	if err != nil {
		return api.IndexList{}, err
	}
	o.known(ctx, top)
	return o.describeIndexes(ctx, top), nil
}

// refusedIndex tells whether a change makes no sense, or only cannot be now.
func refusedIndex(err error) error {
	if err == nil {
		return nil
	}
	kind := api.ErrBadRequest
	if errors.Is(err, topology.ErrIndexesUnsupported) || errors.Is(err, topology.ErrIndexExists) {
		kind = api.ErrConflict
	}
	return fmt.Errorf("%w: %s", kind, strings.TrimPrefix(err.Error(), "topology: "))
}

// describeIndexes asks all nodes how far they are.
func (o *Operator) describeIndexes(ctx context.Context, top *topology.Topology) api.IndexList {
	reports := indexesMethod.CallAll(ctx, o.cfg.RPC, top.NodeIDs(), o.cfg.Nodes.IsReachable, reportTimeout, rpc.Empty{})
	out := api.IndexList{Indexes: make([]api.Index, len(top.Indexes)), Unresponsive: []string{}}
	told := 0
	for i, r := range reports {
		if r == nil {
			out.Unresponsive = append(out.Unresponsive, top.Nodes[i].ID.String())
			continue
		}
		told++
		for k := range out.Indexes {
			of, to := indexes.Progress{}, &out.Indexes[k]
			if at := slices.IndexFunc(r.Indexes, func(p indexes.Progress) bool { return p.Number == top.Indexes[k].Number }); at >= 0 {
				of = r.Indexes[at]
			}
			to.Progress += of.FractionDone
			to.Unreadable += of.Unreadable
			to.SecondsLeft = max(to.SecondsLeft, of.SecondsLeft)
			if of.FractionDone < 1 && r.LastError != "" {
				to.WaitReasons = append(to.WaitReasons, fmt.Sprintf("node %v: %s", top.Nodes[i].ID, r.LastError))
			}
		}
	}
	for k := range out.Indexes {
		to := &out.Indexes[k]
		to.Prefix, to.Field, to.Progress = string(top.Indexes[k].Prefix), top.Indexes[k].Field, to.Progress/float64(max(told, 1))
		if to.Progress < 1 && top.Throttle > 0 {
			to.WaitReasons = append(to.WaitReasons, "the build is throttled; 'unkai job throttle 0' removes the limit")
		}
	}
	return out
}
