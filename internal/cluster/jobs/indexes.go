package jobs

import (
	"context"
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
func (o *Operator) ChangeIndexes(ctx context.Context, req api.IndexRequest) (api.IndexList, error) {
	if strings.ContainsRune(req.Prefix+req.Field, utf8.RuneError) {
		return api.IndexList{}, fmt.Errorf("%w: the prefix and field must be valid UTF-8", api.ErrBadRequest)
	}
	var change func(t *topology.Topology, prefix []byte, field string) (topology.Topology, error)
	switch req.Action {
	case "add":
		change = (*topology.Topology).AddIndex
	case "remove":
		change = (*topology.Topology).RemoveIndex
	default:
		return api.IndexList{}, fmt.Errorf("%w: unknown action %q: must be add or remove",
			api.ErrBadRequest, req.Action)
	}
	top, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, err := change(t, []byte(req.Prefix), req.Field)
		return next, classifyIndexError(err)
	})
	if err != nil {
		return api.IndexList{}, err
	}
	o.awaitPropagation(ctx, &top.View)
	return o.describeIndexes(ctx, top), nil
}

func classifyIndexError(err error) error {
	return classifyError(err, topology.ErrIndexExists, topology.ErrIndexOverGroups)
}

// describeIndexes lists the secondary indexes of top. The topology only defines an index, and each node
// builds it for its own records. The progress of an index is the mean over the nodes that respond.
func (o *Operator) describeIndexes(ctx context.Context, top *topology.Topology) api.IndexList {
	reports := indexesMethod.CallAll(ctx, o.cfg.RPC, top.NodeIDs(), o.cfg.Nodes.IsReachable, reportTimeout, rpc.Empty{})
	out := api.IndexList{Indexes: make([]api.Index, len(top.Indexes)), Unresponsive: []string{}}
	responses := 0
	for i, r := range reports {
		if r == nil {
			out.Unresponsive = append(out.Unresponsive, top.Nodes[i].ID.String())
			continue
		}
		responses++
		for k := range out.Indexes {
			progress, index := indexes.Progress{}, &out.Indexes[k]
			isThisIndex := func(p indexes.Progress) bool { return p.Number == top.Indexes[k].Number }
			if pos := slices.IndexFunc(r.Indexes, isThisIndex); pos >= 0 {
				progress = r.Indexes[pos]
			}
			index.Progress += progress.FractionDone
			index.Unreadable += progress.Unreadable
			index.SecondsLeft = max(index.SecondsLeft, progress.SecondsLeft)
			if progress.FractionDone < 1 && r.LastError != "" {
				index.WaitReasons = append(index.WaitReasons, fmt.Sprintf("node %v: %s", top.Nodes[i].ID, r.LastError))
			}
		}
	}
	for k := range out.Indexes {
		index := &out.Indexes[k]
		index.Prefix = string(top.Indexes[k].Prefix)
		index.Field = top.Indexes[k].Field
		index.Progress /= float64(max(responses, 1))
		if index.Progress < 1 && top.Throttle > 0 {
			index.WaitReasons = append(index.WaitReasons,
				"the build is throttled; 'unkai job throttle 0' removes the limit")
		}
	}
	return out
}
