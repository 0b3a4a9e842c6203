package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const maxConcurrentComparisons = 16

// KeyReader reads strong keys with Read, and always-writable keys with Fetch.
type KeyReader interface {
	Read(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// CompareKeys implements api.Recoverer. It reads one replica of each key. A recovery leaves the replicas
// identical, and a later write makes the caller's add or compare-and-swap fail.
func (o *Operator) CompareKeys(ctx context.Context, req api.CompareRequest) (api.CompareResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	out := api.CompareResponse{Results: make([]api.KeyComparison, len(req.Keys))}
	if slices.ContainsFunc(req.Keys, func(k api.BackupKey) bool { return len(k.Key) == 0 || len(k.Key) > unkai.MaxKeyLen }) {
		return out, fmt.Errorf("%w: a key must have 1 to %d bytes", api.ErrBadRequest, unkai.MaxKeyLen)
	}
	var group errgroup.Group
	group.SetLimit(maxConcurrentComparisons)
	for i, key := range req.Keys {
		group.Go(func() (err error) {
			for err = ctx.Err(); ctx.Err() == nil; { // Buckets migrate after a recovery.
				if out.Results[i], err = o.compareKey(key); err == nil {
					break
				}
				_ = wait.Sleep(ctx, pollInterval)
			}
			return err
		})
	}
	return out, group.Wait()
}

func (o *Operator) compareKey(key api.BackupKey) (api.KeyComparison, error) {
	cfg := &o.Participant.cfg
	top := cfg.Members.KnownTopology()
	if top == nil {
		return api.KeyComparison{}, errors.New("this node is not a member of a cluster yet")
	}
	record, err := o.readRecord(top, key.Key)
	switch {
	case err != nil:
		return api.KeyComparison{}, err
	case top.IsEventual(key.Key):
		decoded, err := store.DecodeCausal(record)
		return compareEventual(top, key, &decoded, cfg.Now()), err
	}
	return compareStrong(top, key, record, cfg.Now()), nil
}

func (o *Operator) readRecord(top *topology.Topology, key []byte) (*store.Record, error) {
	hash := top.Space().Hash(key)
	b := top.Space().Bucket(hash)
	errs := []error{fmt.Errorf("no replica of bucket %d has responded", b)}
	for _, id := range top.Route(b).CurrentReplicas() {
		reader := o.Replica(id)
		if reader == nil {
			continue
		}
		done, read := make(callDone), reader.Read
		call := replica.Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Done: done}
		if top.IsEventual(key) {
			read, call.Causal = reader.Fetch, new(replica.CausalArgs)
		}
		if !read(&call) {
			<-done
		}
		if call.Err == nil && call.Status == replica.OK {
			return &call.Found.Record, nil
		}
		errs = append(errs, call.Err)
	}
	return nil, errors.Join(errs...)
}

func hasExpired(it unkai.Item, now int64) bool { return it.Expiry != 0 && it.Expiry <= now }

func isInLostBucket(top *topology.Topology, key []byte) bool {
	return top.DataLoss.Lost.Has(top.Space().Bucket(top.Space().Hash(key)))
}

// compareStrong relies on the CAS uniques of a key rising with its writes. That does not hold for
// uniques that clients have chosen, or across --give-up-lost.
func compareStrong(top *topology.Topology, key api.BackupKey, r *store.Record, now int64) api.KeyComparison {
	if r.Ballot == 0 || r.Tombstone || top.IsFlushed(key.Key, r.Epoch) || hasExpired(r.Item, now) {
		return api.KeyComparison{State: api.KeyMissing}
	}
	isOrdered := func(unique uint64) bool {
		b := unkai.Ballot(unique) // Any round after the recovery replaces the original unique.
		return b.Counter() >= unkai.Stride && b.Seat() <= top.MaxSeat && unique != top.Recovery.CAS
	}
	out := api.KeyComparison{State: api.KeyCurrent, CAS: top.VisibleCAS(r.Epoch, r.Item.CAS)}
	isRecovered, canOrder := top.Recovery.CAS != 0, isOrdered(key.CAS) && isOrdered(r.Item.CAS)
	switch {
	case !isRecovered && isInLostBucket(top, key.Key) || isRecovered && out.CAS != top.Recovery.CAS: // Written since the loss
	case canOrder && key.CAS <= r.Item.CAS:
	case canOrder && isRecovered:
		out.State = api.KeyOutdated
	case api.DigestItems(r.Item) != key.Digest:
		out.State = api.KeyDifferent
	}
	return out
}

// compareEventual never reports KeyOutdated, because a write that the record has not seen may be
// concurrent with its versions. The CAS unique of a single value identifies its write.
func compareEventual(top *topology.Topology, key api.BackupKey, r *causal.Record, now int64) api.KeyComparison {
	items := slices.DeleteFunc(r.Siblings(nil, top.FlushOf(key.Key)), func(it unkai.Item) bool { return hasExpired(it, now) })
	isWrittenSince := top.Recovery.CAS != 0 && slices.ContainsFunc(r.Versions, func(v causal.Version) bool { return v.Epoch >= top.Recovery.CASEpoch })
	switch {
	case len(items) == 0:
		return api.KeyComparison{State: api.KeyMissing}
	case isWrittenSince, top.Recovery.CAS == 0 && isInLostBucket(top, key.Key), key.CAS != 0 && r.Seen.Has(causal.Dot(key.CAS)), api.DigestItems(items...) == key.Digest:
		return api.KeyComparison{State: api.KeyCurrent}
	}
	return api.KeyComparison{State: api.KeyDifferent, CAS: r.CAS()}
}
