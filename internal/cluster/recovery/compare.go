package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"

	"golang.org/x/sync/errgroup"
)

// After a loss, an operator can merge a backup into the cluster. For each key of the backup, this file decides
// whether the cluster's value is current, outdated, different, missing or deleted. The merge must not undo a write
// or delete that followed the backup, or the loss (see topology.DataLoss). A recovery can replace the CAS uniques of
// strong keys, so that a unique from before the loss no longer matches (topology.Recovery).
//
// KeyOutdated means that the backup's value is newer. KeyDifferent means that either value may be newer.
// The merge adds a key that is KeyMissing, and skips one that is KeyDeleted. It reports the latter to the operator
// if MayPrecedeLoss is set.
//
// A touch changes the expiration time but not the CAS unique, so uniques cannot order two states of one value.
// touchHistory has what a record shows instead.

// maxConcurrentComparisons limits the keys of one request that are read from the replicas at once.
// Each has a goroutine and holds the replicas' records in memory.
const maxConcurrentComparisons = 16

// KeyReader reads strong keys with Read, and always-writable keys with Fetch.
type KeyReader interface {
	Read(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// CompareKeys implements api.Recoverer. A write or delete after the comparison makes the
// caller's compare-and-swap fail, and also its add with kv.Op.UnlessDeleted.
func (o *Operator) CompareKeys(ctx context.Context, req api.CompareRequest) (api.CompareResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	out := api.CompareResponse{Results: make([]api.KeyComparison, len(req.Keys)), Now: o.Participant.cfg.Now()}
	out.ReportsRemovals = true
	isInvalid := func(k api.BackupKey) bool { return len(k.Key) == 0 || len(k.Key) > kv.MaxKeyLen }
	if slices.ContainsFunc(req.Keys, isInvalid) {
		return out, fmt.Errorf("%w: a key must have 1 to %d bytes", api.ErrBadRequest, kv.MaxKeyLen)
	}
	var group errgroup.Group
	group.SetLimit(maxConcurrentComparisons)
	for i, key := range req.Keys {
		group.Go(func() (err error) {
			out.Results[i], err = o.compareWithRetries(ctx, key)
			return err
		})
	}
	return out, group.Wait()
}

// compareWithRetries repeats a comparison that fails until ctx ends, because buckets migrate after a recovery.
func (o *Operator) compareWithRetries(ctx context.Context, key api.BackupKey) (api.KeyComparison, error) {
	if err := ctx.Err(); err != nil {
		return api.KeyComparison{}, err
	}
	for {
		out, err := o.compareKey(key)
		if err == nil || wait.Sleep(ctx, pollInterval) != nil {
			return out, err
		}
	}
}

func (o *Operator) compareKey(key api.BackupKey) (api.KeyComparison, error) {
	cfg := &o.Participant.cfg
	top := cfg.Members.KnownTopology()
	if top == nil {
		return api.KeyComparison{}, errors.New("this node is not a member of a cluster yet")
	}
	records, err := o.readRecords(&top.View, top.RecordOf(key.Key))
	if err != nil {
		return api.KeyComparison{}, err
	}
	out, err := compareRecords(&top.View, key, records, cfg.Now())
	out.FlushEpoch = uint32(top.FlushEpochOf(top.RecordOf(key.Key)))
	return out, err
}

// compareRecords compares a key with its records on the replicas.
func compareRecords(
	top *topology.View, key api.BackupKey, records []*store.Record, now int64,
) (api.KeyComparison, error) {
	if !top.IsEventual(key.Key) {
		newest := records[0]
		for _, r := range records[1:] {
			if (register.State{Accepted: r.Ballot, Epoch: r.Epoch}).IsNewerThan(newest.Epoch, newest.Ballot) {
				newest = r
			}
		}
		if top.IsGrouped(key.Key) {
			return compareMember(top, key, newest, now)
		}
		return compareStrong(top, key, newest, now), nil
	}
	var merged causal.Record
	receiver := causal.Receiver{Flush: top.FlushOf(key.Key)}
	for _, record := range records {
		decoded, err := store.DecodeCausal(record)
		if err != nil {
			return api.KeyComparison{}, err
		}
		merged = receiver.Merge(merged, decoded)
	}
	return compareEventual(top, key, &merged, now), nil
}

// readRecords reads a strong key from a read quorum, and an always-writable key from all reachable replicas.
func (o *Operator) readRecords(top *topology.View, key []byte) (records []*store.Record, _ error) {
	hash := top.Space().Hash(key)
	b := top.Space().Bucket(hash)
	route := top.Route(b)
	errs := []error{fmt.Errorf("too few replicas of bucket %d have responded", b)}
	var responded quorum.Mask
	for i, id := range route.Members {
		if route.Read.IsMet(responded) && !top.IsEventual(key) {
			break
		}
		reader := o.Replica(id)
		if reader == nil {
			continue
		}
		done := make(callDone)
		read := reader.Read
		call := replica.Call{Epoch: route.Epoch, Bucket: b, Hash: hash, Key: key, Done: done}
		if top.IsEventual(key) {
			read = reader.Fetch
			call.Causal = new(replica.CausalArgs)
		}
		if !read(&call) {
			<-done
		}
		if call.Err == nil && call.Status == replica.OK {
			records = append(records, &call.Found.Record)
			responded = responded.With(i)
		}
		errs = append(errs, call.Err)
	}
	if !route.Read.IsMet(responded) {
		return nil, errors.Join(errs...)
	}
	return records, nil
}

func hasExpired(it kv.Item, now int64) bool { return it.Expiry != 0 && it.Expiry <= now }

func isInLostBucket(top *topology.View, key []byte) bool {
	return top.DataLoss.Lost.Has(top.Space().Bucket(top.Space().Hash(key)))
}

// hasReplacedUniques reports whether the latest loss was a recovery that replaced the CAS uniques.
func hasReplacedUniques(top *topology.View) bool {
	return top.Recovery.CAS != 0 && top.Recovery.CASEpoch >= top.DataLoss.Epoch
}

// followsLoss reports whether a change of key in epoch e is known to have followed the loss. It is false unless
// the bucket is suspect or lost. View.IsChangedSinceLoss is the same test, but includes flushes.
func followsLoss(top *topology.View, key []byte, e kv.Epoch) bool {
	return top.DataLoss.Precedes(top.Space().Bucket(top.Space().Hash(key)), e)
}

// compareAbsent returns the state of a key without a value, whose last change had epoch e.
// e is 0 for a key without a record. A flush since the loss counts as a delete, whatever e is.
func compareAbsent(top *topology.View, key []byte, e kv.Epoch) api.KeyComparison {
	if top.IsChangedSinceLoss(key, e) {
		return api.KeyComparison{State: api.KeyDeleted}
	}
	return api.KeyComparison{State: api.KeyMissing}
}

// compareRemoval returns the state of a key that a change in epoch e has left absent, before the loss. isLater reports
// whether that change follows the write of the backup's value, if the backup's unique identifies a write.
// It identifies none if a client has chosen it, or if the key has siblings, each of which has an entry in Expiries. A
// recovery skips many epochs, so MayFollowRecovery can tell from e whether the change may have followed an earlier
// recovery.
func compareRemoval(top *topology.View, key api.BackupKey, e kv.Epoch, isLater bool) api.KeyComparison {
	switch {
	case !coordinator.IsGeneratedCAS(top, key.CAS) || len(key.Expiries) > 1: // Siblings have a hash as unique
		return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: true}
	case isLater: // After an earlier loss, a read may have renewed an outdated record
		return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: topology.MayFollowRecovery(e)}
	}
	return api.KeyComparison{State: api.KeyMissing}
}

// isLaterWrite reports whether the unique of a strong value shows that it has replaced the value with the unique other.
func isLaterWrite(top *topology.View, unique, other uint64) bool {
	canOrder := coordinator.IsGeneratedCAS(top, unique) && coordinator.IsGeneratedCAS(top, other)
	return canOrder && kv.Ballot(unique).Counter() > kv.Ballot(other).Counter()
}

// compareExpired returns the state of a strong key whose value has the given unique and has expired, in a record that
// has not changed since the loss. A client may have removed the backup's own value with a touch. That cannot be ordered
// against the backup, which may have a later touch.
func compareExpired(
	top *topology.View, key api.BackupKey, e kv.Epoch, unique uint64, isUntouched bool,
) api.KeyComparison {
	switch {
	case isLaterWrite(top, unique, key.CAS):
		return compareRemoval(top, key, e, true /* isLater */)
	case isUntouched, isLaterWrite(top, key.CAS, unique):
		return api.KeyComparison{State: api.KeyMissing}
	}
	return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: true}
}

// compareStrong relies on the CAS uniques of a key rising with its writes. That does not hold for
// uniques that clients have chosen, or across --give-up-lost, which discards lost replicas and replaces no uniques.
//
// A generated unique is a ballot. A recovery replaces the uniques of all values that precede it, so a value whose
// unique is not a replacement was written later. A replacement has seat 0, which no node has. RevertCAS restores
// its original counter if possible, and leaves other uniques unchanged.
func compareStrong(top *topology.View, key api.BackupKey, r *store.Record, now int64) api.KeyComparison {
	switch {
	case r.Ballot == 0:
		return compareAbsent(top, key.Key, 0)
	case !hasVisibleItem(top, key.Key, r, now):
		// A read, a repair or a migration also rewrites an old record in the current epoch.
		out := compareAbsent(top, key.Key, r.Epoch)
		out.MayPrecedeLoss = out.State == api.KeyDeleted && !followsLoss(top, key.Key, top.FlushEpochOf(key.Key))
		switch {
		case out.State == api.KeyDeleted:
		case r.Tombstone:
			return compareRemoval(top, key, r.Epoch, r.Ballot > kv.Ballot(key.CAS))
		case r.Item.Flags != hashtag.Flags: // An expired or flushed value; compareMember examines an expired group
			// A write uses its ballot as the unique, and a touch raises only the ballot. A flushed value counts as
			// untouched, because the merge itself compares the epoch of the flush with those of the backup.
			isUntouched := r.Item.CAS == uint64(r.Ballot) || top.IsFlushed(key.Key, r.Epoch)
			return compareExpired(top, key, r.Epoch, r.Item.CAS, isUntouched)
		}
		return out
	}
	history := touchUnknown
	switch {
	case r.Item.CAS == uint64(r.Ballot):
		history = untouched
	case followsLoss(top, key.Key, r.Epoch):
		history = rewrittenSinceLoss
	}
	return compareItem(top, key, r, history, now)
}

// touchHistory is what a record shows about the touches of its value.
type touchHistory uint8

const (
	touchUnknown touchHistory = iota
	// untouched means that the value still has the expiration time of its write. Any other one is newer.
	untouched
	// rewrittenSinceLoss means that a round has stored the record since the loss. That was a client's touch, or in
	// rare cases a repair.
	rewrittenSinceLoss
)

// compareExpiry returns the state of a key whose item differs from the backup's only in its expiration time.
func compareExpiry(key api.BackupKey, it *kv.Item, history touchHistory) (_ api.KeyState, mayPrecedeLoss bool) {
	switch history {
	case untouched:
		return api.KeyOutdated, false
	case rewrittenSinceLoss:
		// A later time is not reported, because each session that a client has renewed has one.
		saved := key.Expiries[0]
		isRenewed := saved != 0 && it.Expiry > saved
		return api.KeyCurrent, !isRenewed
	default:
		return api.KeyDifferent, false
	}
}

// compareItem is compareStrong for a record with a visible item.
func compareItem(
	top *topology.View, key api.BackupKey, r *store.Record, history touchHistory, now int64,
) api.KeyComparison {
	saved, stored := kv.Ballot(key.CAS), kv.Ballot(r.Item.CAS)
	if r.Epoch >= top.Recovery.CASEpoch { // Any round after the recovery stores the replacement of the unique.
		stored = kv.Ballot(top.Recovery.RevertCAS(r.Item.CAS))
	}
	out := api.KeyComparison{State: api.KeyCurrent, CAS: top.VisibleCAS(r.Epoch, r.Item.CAS), Expiry: r.Item.Expiry}
	isRecovered := hasReplacedUniques(top)
	canOrder := coordinator.IsGeneratedCAS(top, key.CAS) && coordinator.IsGeneratedCAS(top, uint64(stored))
	var isWrittenSince bool // Since the loss
	if isRecovered {
		isWrittenSince = !top.Recovery.IsReplacement(out.CAS)
	} else {
		isWrittenSince = isInLostBucket(top, key.Key) // The bucket restarted empty.
	}
	// RevertCAS cannot restore the seat of a unique.
	isSameWrite := saved == stored || (saved.Counter() == stored.Counter() && api.DigestItems(r.Item) == key.Digest)
	switch {
	case isWrittenSince:
		out.IsWrittenSince = !key.Matches(r.Item)
	case canOrder && isSameWrite:
		if !key.MatchesExpiries(now, r.Item) {
			out.State, out.MayPrecedeLoss = compareExpiry(key, &r.Item, history)
		}
	case canOrder && saved.Counter() < stored.Counter(): // The backup is older.
	case canOrder && isRecovered && saved.Counter() > stored.Counter():
		out.State = api.KeyOutdated
	case !key.Matches(r.Item):
		out.State = api.KeyDifferent
	}
	return out
}

func hasVisibleItem(top *topology.View, key []byte, r *store.Record, now int64) bool {
	return r.Ballot != 0 && !r.Tombstone && !top.IsFlushed(key, r.Epoch) && !hasExpired(r.Item, now)
}

// compareMember is compareStrong for a key that is stored in the group r. A member has no tombstone. An absent one
// therefore counts as deleted if any member may have been deleted since the loss, and is reported. A group from
// before the loss reflects every write below its ballot.
func compareMember(top *topology.View, key api.BackupKey, r *store.Record, now int64) (api.KeyComparison, error) {
	member := key.Key
	key.Key = top.GroupOf(member) // The group determines the bucket and the flushes.
	if !hasVisibleItem(top, key.Key, r, now) {
		out := compareStrong(top, key, r, now)
		isExpiredGroup := r.Item.Flags == hashtag.Flags && hasVisibleItem(top, key.Key, r, 0 /* before it expired */)
		if out.State != api.KeyMissing || !isExpiredGroup {
			return out, nil
		}
	}
	record := r.Item
	record.CAS = top.VisibleCAS(r.Epoch, record.CAS)
	group, err := top.DecodeGroup(&record)
	if err != nil {
		return api.KeyComparison{}, err
	}
	item := group.Get(member)
	isUnchanged := !followsLoss(top, key.Key, r.Epoch) // Since the loss
	switch {
	case !item.Exists() && top.HasDeletesSinceLoss(&group):
		return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: true}, nil
	case !item.Exists() && isUnchanged:
		return compareRemoval(top, key, r.Epoch, r.Ballot > kv.Ballot(key.CAS)), nil
	case hasExpired(item, now) && isUnchanged:
		return compareExpired(top, key, r.Epoch, top.Recovery.RevertCAS(item.CAS), isLastChange(r, member)), nil
	case !item.Exists():
		return api.KeyComparison{State: api.KeyMissing}, nil
	}
	history := touchUnknown // A change of any member rewrites the record
	if isLastChange(r, member) {
		history = untouched
	}
	// The member's CAS unique is already the visible one, as in a record of the current epoch.
	out := compareItem(top, key, &store.Record{Ballot: r.Ballot, Epoch: top.Epoch, Item: item}, history, now)
	if hasExpired(item, now) { // A client may have set its TTL since the loss
		out = api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: out.State != api.KeyCurrent}
	}
	return out, nil
}

// isLastChange reports whether the round that stored a group also wrote the value of one of its members.
func isLastChange(r *store.Record, member []byte) bool {
	group, err := hashtag.Decode(&r.Item) // With the stored uniques
	return err == nil && group.Get(member).CAS == uint64(r.Ballot)
}

// compareEventual reports KeyOutdated only for a touch, because a write that the record has not seen may be
// concurrent with its versions. The CAS unique of a single value identifies its write.
//
// That unique is the dot of the write, and r.Seen holds the dots that the record reflects. A touch gives a version a
// new Dot, but keeps its ValueDot. If the record has seen the backup's write and has another unique now, it is newer
// than the backup. If both have the same writes, only their touches can differ.
func compareEventual(top *topology.View, key api.BackupKey, r *causal.Record, now int64) api.KeyComparison {
	items := slices.DeleteFunc(r.Siblings(nil, top.FlushOf(key.Key)), func(it kv.Item) bool {
		return hasExpired(it, now)
	})
	lastWrite := r.LastWriteEpoch()
	hasSeenBackup := key.CAS != 0 && r.Seen.Has(causal.Dot(key.CAS))
	if len(items) == 0 {
		out := compareAbsent(top, key.Key, lastWrite)
		if out.State == api.KeyDeleted || len(r.Versions) == 0 {
			return out
		}
		// If the backup's own value has expired here, the backup may have a later touch.
		isSavedValue := func(v causal.Version) bool { return v.ValueDot == causal.Dot(key.CAS) }
		isTouchOfSaved := func(v causal.Version) bool { return isSavedValue(v) && v.Dot != v.ValueDot }
		if slices.ContainsFunc(r.Versions, isTouchOfSaved) { // See compareExpired
			return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: true}
		}
		return compareRemoval(top, key, lastWrite, hasSeenBackup && !slices.ContainsFunc(r.Versions, isSavedValue))
	}
	isRecovered := hasReplacedUniques(top)
	// CASEpoch is the epoch of the recovery. Unlike followsLoss, it applies to all buckets.
	isWrittenSince := followsLoss(top, key.Key, lastWrite) || (isRecovered && lastWrite >= top.Recovery.CASEpoch)
	restartedEmpty := !isRecovered && isInLostBucket(top, key.Key)
	hasSameWrites := key.CAS == r.CAS() && (hasSeenBackup || len(key.Expiries) > 1) // Siblings have a hash as unique
	isTouched := slices.ContainsFunc(r.Versions, func(v causal.Version) bool { return v.Dot != v.ValueDot })
	isTouchedSince := isRecovered && r.MaxDot().Counter() > kv.Ballot(top.Recovery.CAS).Counter()
	out := api.KeyComparison{State: api.KeyDifferent, CAS: r.CAS(), Expiry: items[0].Expiry}
	switch {
	case key.Matches(items...), hasSeenBackup && !hasSameWrites:
		out.State = api.KeyCurrent
	case isWrittenSince, restartedEmpty:
		out.State, out.IsWrittenSince = api.KeyCurrent, true
	case !hasSameWrites:
	case isTouchedSince, key.MatchesExpiries(now, items...):
		out.State = api.KeyCurrent
	case !isTouched:
		out.State = api.KeyOutdated
	}
	return out
}
