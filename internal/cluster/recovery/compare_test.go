package recovery

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/causal"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// history is what has happened to a cluster.
type history struct {
	recovery topology.Recovery
	loss     topology.DataLoss
	flush    kv.Epoch
}

// In these histories, epoch 1 precedes the loss and epoch 2 follows it.
var (
	allBuckets  = topology.BucketSet{0xff, 0xff}
	suspectLoss = topology.DataLoss{Suspect: allBuckets, Epoch: 2}
	replacedCAS = topology.Recovery{CAS: uint64(kv.MakeBallot(9*kv.Stride, 0)), CASEpoch: 2}

	recovered      = history{recovery: replacedCAS, loss: suspectLoss}
	acknowledged   = history{recovery: replacedCAS}
	recoveredEmpty = history{recovery: replacedCAS, loss: topology.DataLoss{Lost: allBuckets, Epoch: 2}}
	flushedSince   = history{recovery: replacedCAS, loss: suspectLoss, flush: 2}
	givenUp        = history{loss: suspectLoss}
	givenUpEmpty   = history{loss: recoveredEmpty.loss}
)

// viewAfter returns a copy of top's view with the given history.
func viewAfter(top *topology.Topology, h history) *topology.View {
	view := top.View
	view.Recovery, view.DataLoss, view.FlushEpoch = h.recovery, h.loss, h.flush
	return &view
}

// comparedAt is the time of each comparison.
const comparedAt = 5

// savedKey returns a key of a backup, whose value is "saved".
func savedKey(key string, cas kv.Ballot) api.BackupKey {
	return api.NewBackupKey([]byte(key), kv.Item{Value: []byte("saved"), CAS: uint64(cas)})
}

// mayPrecedeLoss is the result of describeState for KeyDeleted with MayPrecedeLoss.
const mayPrecedeLoss = api.KeyDeleted + ", perhaps before the loss"

func describeState(c api.KeyComparison) api.KeyState {
	if c.MayPrecedeLoss {
		return c.State + ", perhaps before the loss"
	}
	return c.State
}

func TestCompareStrong(t *testing.T) {
	top := newTopology(t)
	with := func(r store.Record, edit func(*kv.Item)) store.Record {
		edit(&r.Item)
		return r
	}
	withCAS := func(epoch kv.Epoch, cas uint64) store.Record {
		return with(strongValue(2, epoch, "other"), func(it *kv.Item) { it.CAS = cas })
	}
	old := strongValue(2, 1, "other")
	reversible, lostAgain := recovered, recovered
	reversible.recovery.CASIsReversible, lostAgain.loss.Epoch = true, 3
	lostMuchLater := recovered
	lostMuchLater.loss.Epoch = 1 << 18
	touched := withCAS(2, viewAfter(top, reversible).VisibleCAS(1, old.Item.CAS))
	expiresAt := func(at int64) store.Record { return with(old, func(it *kv.Item) { it.Expiry = at }) }
	expiredByTouch := expiresAt(comparedAt)
	expiredByTouch.Ballot = ballot(3)
	for name, c := range map[string]struct {
		history history
		stored  store.Record
		backup  kv.Ballot
		want    api.KeyState
	}{
		"newer backup":              {recovered, old, ballot(3), api.KeyOutdated},
		"older backup":              {recovered, old, ballot(1), api.KeyCurrent},
		"same write":                {recovered, old, ballot(2), api.KeyCurrent},
		"same counter, other seat":  {recovered, old, ballot(2) + 1, api.KeyDifferent},
		"written since":             {recovered, strongValue(10, 2, "other"), ballot(11), api.KeyCurrent},
		"touched since":             {recovered, withCAS(2, replacedCAS.CAS), ballot(3), api.KeyDifferent},
		"reversible, newer backup":  {reversible, touched, ballot(3), api.KeyOutdated},
		"reversible, older backup":  {reversible, touched, ballot(1), api.KeyCurrent},
		"backup without uniques":    {recovered, old, 0, api.KeyDifferent},
		"equal values":              {recovered, strongValue(2, 1, "saved"), 0, api.KeyCurrent},
		"a client's unique":         {recovered, withCAS(1, 7), ballot(3), api.KeyDifferent},
		"no loss":                   {history{}, old, ballot(3), api.KeyDifferent},
		"given up":                  {givenUp, old, ballot(3), api.KeyDifferent},
		"given up after a recovery": {lostAgain, old, ballot(3), api.KeyDifferent},
		"restarted empty":           {givenUpEmpty, old, ballot(3), api.KeyCurrent},
		"expired":                   {recovered, expiresAt(comparedAt), ballot(2), api.KeyMissing},
		"expired by a touch":        {recovered, expiredByTouch, ballot(2), mayPrecedeLoss},
		"touched, then replaced":    {recovered, expiredByTouch, ballot(4), api.KeyMissing},
		"about to expire":           {recovered, expiresAt(comparedAt + 1), ballot(1), api.KeyCurrent},
		"no record":                 {recovered, store.Record{}, ballot(2), api.KeyMissing},
		"no record, flushed since":  {flushedSince, store.Record{}, ballot(2), api.KeyDeleted},
		"deleted before":            {recovered, tombstone(ballot(1), 1), ballot(2), api.KeyMissing},
		"deleted after the backup":  {recovered, tombstone(ballot(3), 1), ballot(2), api.KeyDeleted},
		"deleted, no uniques":       {recovered, tombstone(ballot(3), 1), 0, mayPrecedeLoss},
		"deleted between losses":    {lostMuchLater, tombstone(ballot(3), 1<<17), ballot(2), mayPrecedeLoss},
		"replaced and expired":      {recovered, expiresAt(comparedAt), ballot(1), api.KeyDeleted},
		"tombstone since":           {recovered, tombstone(ballot(1), 2), ballot(2), mayPrecedeLoss},
		"flushed since":             {flushedSince, old, ballot(2), api.KeyDeleted},
	} {
		view := viewAfter(top, c.history)
		got := compareStrong(view, savedKey("key", c.backup), &c.stored, comparedAt)
		if describeState(got) != c.want {
			t.Errorf("%s: the key is %s, want %s", name, describeState(got), c.want)
		}
		isReplaceable := got.State == api.KeyOutdated || got.State == api.KeyDifferent
		if isReplaceable && got.CAS != view.VisibleCAS(c.stored.Epoch, c.stored.Item.CAS) {
			t.Errorf("%s: a client cannot replace the value with the unique %d", name, got.CAS)
		}
	}
}

// The backup has the same write as the cluster, and the expiration time 100.
func TestCompareExpirationTimes(t *testing.T) {
	h := recovered
	h.recovery.CASIsReversible = true
	view, write := viewAfter(newTopology(t), h), strongValue(2, 1, "saved")
	saved := write.Item
	saved.Expiry = 100
	for name, c := range map[string]struct {
		round  kv.Ballot
		epoch  kv.Epoch
		expiry int64
		want   api.KeyState
	}{
		"equal":                    {ballot(3), 1, 100, api.KeyCurrent},
		"never touched":            {write.Ballot, 1, 200, api.KeyOutdated},
		"touched before the loss":  {ballot(3), 1, 200, api.KeyDifferent},
		"extended since the loss":  {ballot(10), 2, 200, api.KeyCurrent},
		"permanent since the loss": {ballot(10), 2, 0, api.KeyCurrent + ", perhaps before the loss"},
		"shortened since the loss": {ballot(10), 2, 50, api.KeyCurrent + ", perhaps before the loss"},
	} {
		stored := write
		stored.Ballot, stored.Epoch, stored.Item.Expiry = c.round, c.epoch, c.expiry
		if c.epoch == 2 {
			stored.Item.CAS = view.VisibleCAS(1, stored.Item.CAS)
		}
		key := api.NewBackupKey([]byte("key"), saved)
		if got := describeState(compareStrong(view, key, &stored, comparedAt)); got != c.want {
			t.Errorf("%s: the key is %s, want %s", name, got, c.want)
		}
	}
}

// groupOf returns the record of a group with one member, whose value is "other".
func groupOf(member string, lossEpoch kv.Epoch) store.Record {
	group, r := hashtag.Group{LossEpoch: lossEpoch}, strongValue(2, 1, "other")
	group.Put([]byte(member), r.Item)
	r.Item.Flags, r.Item.Value = hashtag.Flags, group.Append(nil)
	return r
}

func TestCompareMember(t *testing.T) {
	h := recovered
	h.recovery.CASIsReversible = true
	view := viewAfter(newTopology(t), h)
	oldCAS := strongValue(2, 1, "").Item.CAS
	withExpiredMember := func(epoch kv.Epoch, cas uint64) store.Record {
		group, r := hashtag.Group{}, strongValue(2, epoch, "other")
		group.Put([]byte("g:{a}other"), r.Item)
		group.Put([]byte("g:{a}key"), kv.Item{CAS: cas, Expiry: comparedAt})
		r.Item.Flags, r.Item.Value = hashtag.Flags, group.Append(nil)
		return r
	}
	touched := withExpiredMember(1, uint64(ballot(3)))
	touched.Ballot = ballot(4)
	expiredGroup, untouched := touched, touched
	expiredGroup.Item.Expiry, untouched.Ballot = comparedAt, ballot(3)
	laterGroup := groupOf("g:{a}other", 0)
	laterGroup.Ballot = ballot(4)
	for name, c := range map[string]struct {
		stored store.Record
		want   api.KeyState // Empty for an error
	}{
		"member":                 {groupOf("g:{a}key", 2), api.KeyOutdated},
		"no member":              {groupOf("g:{a}other", 0), api.KeyMissing},
		"later group":            {laterGroup, api.KeyDeleted},
		"replaced and expired":   {withExpiredMember(1, uint64(ballot(4))), api.KeyDeleted},
		"deleted a member":       {groupOf("g:{a}other", 2), mayPrecedeLoss},
		"expired member":         {withExpiredMember(1, oldCAS), api.KeyMissing},
		"expired by a touch":     {touched, mayPrecedeLoss},
		"expired with its group": {expiredGroup, mayPrecedeLoss},
		"expired, never touched": {untouched, api.KeyMissing},
		"expired, changed":       {withExpiredMember(2, view.VisibleCAS(1, oldCAS)), mayPrecedeLoss},
		"expired, written":       {withExpiredMember(2, uint64(ballot(10))), api.KeyDeleted},
		"no group":               {store.Record{}, api.KeyMissing},
		"deleted group":          {tombstone(ballot(1), 2), mayPrecedeLoss},
		"malformed group":        {strongValue(2, 1, "other"), ""},
	} {
		got, err := compareMember(view, savedKey("g:{a}key", ballot(3)), &c.stored, comparedAt)
		if describeState(got) != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s: got %+v and %v, want %s", name, got, err, c.want)
		}
	}
}

func TestCompareEventual(t *testing.T) {
	top := newTopology(t)
	before, since := causalValue(2, 1, "other"), causalValue(2, 2, "other")
	expired, deleted := causalValue(2, 1, "other"), causalValue(2, 2, "")
	expired.Versions[0].Item.Expiry = comparedAt
	deleted.Versions[0].Tombstone, deleted.Versions[0].Item = true, kv.Item{}
	touched := causalValue(3, 1, "saved")
	touched.Versions[0].ValueDot, touched.Versions[0].Item.Expiry = ballot(2), comparedAt
	touched.Seen = touched.Seen.Union(before.Seen)
	deletedBefore := causalValue(2, 1, "")
	deletedBefore.Versions[0].Tombstone = true
	deletedBefore.Seen = deletedBefore.Seen.Union(causalValue(1, 1, "").Seen)
	for name, c := range map[string]struct {
		history history
		stored  causal.Record
		backup  kv.Ballot
		want    api.KeyState
	}{
		"unseen write":              {recovered, before, ballot(3), api.KeyDifferent},
		"seen write":                {recovered, before, ballot(2), api.KeyCurrent},
		"backup without uniques":    {recovered, before, 0, api.KeyDifferent},
		"equal values":              {recovered, causalValue(2, 1, "saved"), 0, api.KeyCurrent},
		"no loss":                   {history{}, since, ballot(3), api.KeyDifferent},
		"written since the loss":    {givenUp, since, ballot(3), api.KeyCurrent},
		"since the recovery":        {acknowledged, since, ballot(3), api.KeyCurrent},
		"restarted empty":           {givenUpEmpty, before, ballot(3), api.KeyCurrent},
		"lost in a recovery":        {recoveredEmpty, before, ballot(3), api.KeyDifferent},
		"no record":                 {recovered, causal.Record{}, ballot(3), api.KeyMissing},
		"expired":                   {recovered, expired, ballot(3), api.KeyMissing},
		"expired by a touch":        {recovered, touched, ballot(2), mayPrecedeLoss},
		"same write expired":        {recovered, expired, ballot(2), api.KeyMissing},
		"deleted after the backup":  {recovered, deletedBefore, ballot(1), api.KeyDeleted},
		"deleted before the backup": {recovered, deletedBefore, ballot(3), api.KeyMissing},
		"deleted, no uniques":       {recovered, deletedBefore, 0, mayPrecedeLoss},
		"deleted since":             {recovered, deleted, ballot(3), api.KeyDeleted},
		"flushed since":             {flushedSince, before, ballot(3), api.KeyDeleted},
	} {
		got := compareEventual(viewAfter(top, c.history), savedKey("e:key", c.backup), &c.stored, comparedAt)
		if describeState(got) != c.want || (got.State == api.KeyDifferent && got.CAS != c.stored.CAS()) {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}

// testReplica responds to reads with one record.
type testReplica struct {
	record   store.Record
	isSlow   bool // It responds after the method has returned
	failures int  // It rejects so many reads first
}

func (r *testReplica) Read(c *replica.Call) bool  { return r.respond(c, c.Causal == nil, false) }
func (r *testReplica) Fetch(c *replica.Call) bool { return r.respond(c, c.Causal != nil, true) }

func (r *testReplica) respond(c *replica.Call, isValid, isFetch bool) bool {
	complete := func() {
		c.Status = replica.Fenced
		r.failures--
		if r.failures < 0 && isValid && isFetch == strings.HasPrefix(string(c.Key), "e:") {
			c.Status, c.Found.Record = replica.OK, r.record
		}
	}
	if !r.isSlow {
		complete()
		return true
	}
	time.AfterFunc(time.Millisecond, func() {
		complete()
		c.Done.OnCallDone(c)
	})
	return false
}

// A comparison uses the newest record of a read quorum, or all reachable records of an always-writable key. It
// retries until a timeout.
func TestCompareKeysReadsEnoughReplicas(t *testing.T) {
	old, saved := strongValue(3, 1, "other"), strongValue(2, 2, "saved")
	replaced, replacing := causalValue(1, 1, "other"), causalValue(2, 1, "saved")
	replacing.Seen = replacing.Seen.Union(replaced.Seen)
	stale, fresh, group := encodeCausal(replaced), encodeCausal(replacing), groupOf("g:{a}other", 0)
	const forever, tooFew = 1000, "too few replicas"
	type replicas [3]*testReplica // In the order of the route; nil if a node is unreachable
	for name, c := range map[string]struct {
		key      string
		replicas replicas
		want     api.KeyState
		wantErr  string
	}{
		"first is newer":  {"key", replicas{{record: saved}, {record: old}, nil}, api.KeyCurrent, ""},
		"second is newer": {"key", replicas{{record: old}, {record: saved, isSlow: true}, nil}, api.KeyCurrent, ""},
		"first is down":   {"key", replicas{nil, {record: old}, {record: saved}}, api.KeyCurrent, ""},
		"first rejects":   {"key", replicas{{failures: forever}, {record: old}, {record: saved}}, api.KeyCurrent, ""},
		"migration":       {"key", replicas{{record: old}, {record: saved, failures: 2}, nil}, api.KeyCurrent, ""},
		"no quorum":       {"key", replicas{{record: saved}, {failures: forever}, nil}, "", tooFew},
		"member":          {"g:{a}key", replicas{{record: group}, {}, nil}, api.KeyMissing, ""},
		"last is newer":   {"e:key", replicas{{record: stale}, {record: stale}, {record: fresh}}, api.KeyCurrent, ""},
		"undecodable":     {"e:key", replicas{{record: fresh}, {record: undecodableRecord()}, nil}, "", "corrupt"},
		"longest key":     {strings.Repeat("k", kv.MaxKeyLen), replicas{{}, {}, nil}, api.KeyMissing, ""},
		"key is too long": {strings.Repeat("k", kv.MaxKeyLen+1), replicas{{}, {}, nil}, "", "a key must have"},
		"empty key":       {"", replicas{{}, {}, nil}, "", "a key must have"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			top := newTopology(t)
			route := top.Route(top.Space().Bucket(top.Space().Hash(top.RecordOf([]byte(c.key)))))
			o := newNode(t, 1, top, state{}).operator()
			o.Replica = func(id kv.NodeID) KeyReader {
				if r := c.replicas[slices.Index(route.Members, id)]; r != nil {
					return r
				}
				return nil
			}
			got, err := o.CompareKeys(t.Context(),
				api.CompareRequest{Keys: []api.BackupKey{savedKey(c.key, ballot(2))}})
			checkError(t, err, c.wantErr)
			if got.Results[0].State != c.want {
				t.Errorf("the key is %s, want %s", got.Results[0].State, c.want)
			}
		})
	}
}

func TestCompareKeysWithoutCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, req := newNode(t, 1, nil, state{}).operator(), api.CompareRequest{Keys: []api.BackupKey{savedKey("key", 0)}}
		_, err := o.CompareKeys(t.Context(), req)
		checkError(t, err, "not a member")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := o.CompareKeys(ctx, req); !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled comparison returned %v", err)
		}
	})
}

// expiringContext ends after Err has returned nil a number of times.
type expiringContext struct {
	context.Context
	cancel     context.CancelFunc
	checksLeft int
}

func (c *expiringContext) Err() error {
	if c.checksLeft--; c.checksLeft < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

// A key that was never compared must not get an empty result without an error.
func TestComparisonFailsWheneverItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newNode(t, 1, nil, state{}).operator()
		for checks := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), changeTimeout)
			got, err := o.compareWithRetries(&expiringContext{ctx, cancel, checks}, savedKey("key", 0))
			if err == nil {
				t.Errorf("a context that ends after %d checks: got %+v without an error", checks, got)
			}
			cancel()
		}
	})
}
