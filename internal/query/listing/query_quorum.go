package listing

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
)

// Each node indexes only the records that it stores, so a query on a secondary index goes to all nodes. They
// respond with candidates. The candidates include every acknowledged write of a strong key once max(R, W) replicas
// of each bucket have responded. For always-writable keys, the query waits for all reachable nodes but needs only
// one replica of each bucket, so it can miss writes. These are the quorums of a listing, which needs W matching
// responses to know that a strong record is chosen.

// candidateSet holds the keys that may match a query, according to the indexes of a quorum of each
// bucket's replicas.
type candidateSet struct {
	keys    []candidate // Sorted, without duplicates
	covered uint64      // keys is complete up to this hash
	tooMany bool        // The query is too broad for the index
	// hasUnreadable means that the query covers a value that its indexes cannot read.
	hasUnreadable bool
}

var errTopologyMismatch = errors.New("the nodes do not agree on the topology yet")

// fetchCandidates sends one request to each reachable node. It waits until each bucket has as many
// responses as a listing needs. It returns their keys, sorted and without duplicates, and fails if
// a bucket has too few responses.
func (f *queryPager) fetchCandidates(ctx context.Context, cursor uint64) (candidateSet, error) {
	top := f.Topology()
	indexes, err := f.resolveConditions(&top.IndexTable)
	if err != nil {
		return candidateSet{}, err
	}
	// The limits apply to each node, which lowers covered if it truncates its response. f.limit is the number of
	// keys that the page still needs. One more candidate shows where the next page starts.
	q := queryRequest{
		epoch:      top.Epoch,
		first:      cursor,
		last:       f.query.Last,
		conditions: indexes,
		prefixes:   top.RecordPrefixes(f.query.Prefixes),
		limit:      f.limit + 1,
		bytes:      maxBytes / 4,
		except:     f.query.Except,
	}
	msg := q.appendTo([]byte{byte(bucketrpc.MsgQuery)})
	v := queryQuorum{
		top:       &top.View,
		responded: make([]quorum.Mask, top.Buckets),
		first:     top.Space().Bucket(cursor),
		last:      top.Space().Bucket(f.query.Last),
	}
	v.strong, v.eventual = consistencyModes(v.top, f.query.Prefixes)

	var wg sync.WaitGroup
	defer wg.Wait() // One of the goroutines reads this node's store
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		from kv.NodeID
		queryResponse
		err error
	}
	replies, waiting := make(chan reply, len(top.Nodes)), 0
	for _, n := range top.Nodes {
		if !f.Peers.Load().IsUsable(n.ID) {
			v.recordFailure(n.ID, errUnreachable)
			continue
		}
		waiting++
		wg.Go(func() {
			resp, err := f.queryNode(ctx, n.ID, msg)
			replies <- reply{n.ID, resp, err}
		})
	}
	out := candidateSet{covered: f.query.Last}
	// An always-writable key may be on only one replica, so such a query waits for all nodes.
	for ; waiting > 0 && (v.eventual || v.checkQuorum() != nil); waiting-- {
		resp := <-replies
		if resp.err != nil {
			v.recordFailure(resp.from, resp.err)
			continue
		}
		v.recordResponse(resp.from, &resp.queryResponse)
		out.tooMany = out.tooMany || resp.tooMany
		out.hasUnreadable = out.hasUnreadable || resp.hasUnreadable
		out.covered = min(out.covered, resp.covered)
		out.keys = append(out.keys, resp.keys...)
	}
	if err := v.checkQuorum(); err != nil {
		return out, err
	}
	slices.SortFunc(out.keys, candidate.compare)
	out.keys = slices.CompactFunc(out.keys, func(a, b candidate) bool { return a.compare(b) == 0 })
	return out, nil
}

func (f *queryPager) queryNode(ctx context.Context, id kv.NodeID, msg []byte) (queryResponse, error) {
	reply, err := f.callNode(ctx, id, msg)
	if err != nil {
		return queryResponse{}, err
	}
	return readQueryResponse(reply)
}

// queryQuorum tracks which replicas of each bucket have responded.
type queryQuorum struct {
	top              *topology.View
	responded        []quorum.Mask // by bucket
	first, last      kv.Bucket     // The buckets that the query spans, inclusive
	strong, eventual bool          // The consistency modes that its keys can have
	errs             []error
	builders         []kv.NodeID // Nodes that are still building an index
}

func (v *queryQuorum) recordFailure(id kv.NodeID, err error) {
	v.errs = append(v.errs, fmt.Errorf("node %v: %w", id, err))
	if errors.Is(err, errBuilding) {
		v.builders = append(v.builders, id)
	}
}

// countBuilders returns how many current replicas will respond once they have built the index.
func (v *queryQuorum) countBuilders(route *topology.Route) int {
	return sliceutil.Count(route.CurrentReplicas(), func(id kv.NodeID) bool {
		return slices.Contains(v.builders, id)
	})
}

// recordResponse counts a response for the buckets on whose replica set both nodes agree.
// route.Epoch is the epoch of the set's last change, which the responder must know. A responder with a newer
// topology excludes the buckets that have changed since the request's epoch. It also excludes those that
// corruption kept it from scanning.
func (v *queryQuorum) recordResponse(id kv.NodeID, resp *queryResponse) {
	for b := int(v.first); b <= int(v.last); b++ {
		route := v.top.Route(kv.Bucket(b))
		i := slices.Index(route.Members, id)
		if i >= 0 && route.Epoch <= resp.epoch && !resp.isExcluded(kv.Bucket(b)) {
			v.responded[b] = v.responded[b].With(i)
		}
	}
}

// checkQuorum returns an error unless every bucket has enough responses.
func (v *queryQuorum) checkQuorum() error {
	for b := int(v.first); b <= int(v.last); b++ {
		route := v.top.Route(kv.Bucket(b))
		need := 1
		if v.strong {
			need = max(route.Read.Current.Required, route.Write.Current.Required)
		}
		if have := (v.responded[b] & quorum.FirstN(len(route.CurrentReplicas()))).Count(); have < need {
			cause := cmp.Or(errors.Join(v.errs...), errTopologyMismatch)
			if have+v.countBuilders(route) >= need {
				return errBuilding // The client only needs to wait
			}
			return fmt.Errorf("cannot run the query: bucket %d needs responses from %d of %d replicas, but got %d: %w",
				b, need, len(route.CurrentReplicas()), have, cause)
		}
	}
	return nil
}

// compare orders candidates by hash and then by key, like records.
func (c candidate) compare(o candidate) int {
	return cmp.Or(cmp.Compare(c.hash, o.hash), bytes.Compare(c.key, o.key))
}
