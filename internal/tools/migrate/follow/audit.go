package follow

import (
	"math"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/internal/base/humanize"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/redis"
)

const (
	// The keys in a page of the listing. A slow audit reads one page in each round.
	fullAuditPage = 5000
	slowAuditPage = 500
	// auditRanges is the number of concurrent listings in a cutover.
	auditRanges = 8
	// maxAuditInterval limits the pause between two slow audits. The pause grows by a second with each audit, because
	// each adds a line to the cluster's audit log.
	maxAuditInterval = 30 * time.Second
)

// audit is the state of a pass over the cluster. It sets IsAudited in the entries that it has listed or written.
type audit struct {
	number    int
	cursor    uint64
	isRunning bool
	isUrgent  bool // It runs at full speed, and the follower does not count as caught up until it ends
	resumeAt  time.Time
	found     Findings // So far
}

// Findings are the differences that an audit has found between the cluster and the ledger.
type Findings struct {
	Extra   humanize.KeySample
	Kept    int64 // The keys with one of Config.KeepPrefixes
	Evicted int64 // The keys of the source that their caches lack
}

func (f *Follower) startAudit(isUrgent bool) {
	f.ledger.ClearAudited()
	f.audit = audit{number: f.audit.number + 1, isRunning: true, isUrgent: isUrgent}
}

// listPage returns the keys of one page that belong to the followed databases.
func (f *Follower) listPage(q kv.List) (kv.Page, error) {
	selected := f.cfg.Source.Database
	if selected > 0 && selected < rediskey.Databases {
		q.Prefixes = [][]byte{[]byte(rediskey.Prefix(selected))}
	}
	page, err := f.to.ListPage(&q)
	kept := page.Keys[:0]
	for _, k := range page.Keys {
		if db, isRedisKey := findDatabase(k.Key); isRedisKey && f.cfg.Source.Selects(db) {
			kept = append(kept, k)
		}
	}
	page.Keys = kept
	f.updateStatus(func(s *Status) { s.Steps++ })
	return page, err
}

func findDatabase(stored []byte) (db int, isRedisKey bool) {
	for db := range rediskey.Databases {
		if _, ok := rediskey.Decode(db, stored); ok {
			return db, true
		}
	}
	return 0, false
}

// advanceAudit checks one page. No scan may be running.
func (f *Follower) advanceAudit(limit int) error {
	if !f.audit.isRunning {
		f.startAudit(false /* isUrgent */)
	}
	page, err := f.listPage(kv.List{First: f.audit.cursor, Limit: limit})
	for i := 0; i < len(page.Keys) && err == nil; i++ {
		err = f.auditKey(&page.Keys[i])
	}
	if err := f.settleAfter(err); err != nil {
		return err
	}
	f.audit.cursor = page.Next
	if page.Done {
		return f.finishAudit()
	}
	return nil
}

// auditAtOnce runs a whole audit for a cutover, during which the application waits. It lists several ranges of
// hashes concurrently. The follower must have caught up, so that the audit writes nothing.
func (f *Follower) auditAtOnce() error {
	f.startAudit(false /* isUrgent */)
	extra := ledger.New() // The last page of a range reaches into the next one, so a key can be listed twice
	defer extra.Close()
	var checking sync.Mutex
	checkPage := func(keys []kv.Listed) (err error) {
		checking.Lock()
		defer checking.Unlock()
		for i := 0; i < len(keys) && err == nil; i++ {
			var seen ledger.Entry
			if seen, err = extra.Get(keys[i].Key); err != nil || seen.CAS != 0 {
				continue
			}
			found := &f.audit.found
			before := found.Extra.Count + found.Kept
			if err = f.auditKey(&keys[i]); err == nil && found.Extra.Count+found.Kept > before {
				err = extra.Put(keys[i].Key, ledger.Entry{CAS: 1}) // extra is a set: any CAS but 0 adds the key
			}
		}
		return err
	}
	var ranges errgroup.Group
	const width = math.MaxUint64/auditRanges + 1
	for i := range uint64(auditRanges) {
		ranges.Go(func() error {
			for cursor := i * width; cursor/width == i; {
				page, err := f.listPage(kv.List{First: cursor, Limit: fullAuditPage})
				if err == nil {
					err = checkPage(page.Keys)
				}
				if err != nil || page.Done {
					return err
				}
				cursor = page.Next
			}
			return nil
		})
	}
	if err := ranges.Wait(); err != nil {
		return err
	}
	return f.finishAudit()
}

// auditKey compares a listed key with its entry in the ledger. An entry with a CAS of 0 means that there is none.
func (f *Follower) auditKey(k *kv.Listed) error {
	var entry ledger.Entry
	err := f.ledger.Update(k.Key, func(e *ledger.Entry) {
		entry = *e
		e.IsAudited = true
	})
	switch {
	case err != nil:
		return err
	case f.isKept(k.Key):
		f.audit.found.Kept++
	case entry.CAS == 0:
		f.audit.found.Extra.Add(k.Key, maxExamples)
	case entry.CAS != k.Item.CAS || entry.Expiry != k.Item.Expiry:
		return &ConflictError{k.Key}
	case !entry.IsScanned: // The source no longer has the key. A write without a record deletes it
		return f.submit(&write{key: redis.Key{Stored: k.Key}, old: entry})
	}
	return nil
}

// finishAudit handles the entries whose keys the listing lacked. Such a key may have expired, be gone from the source
// too, or have been evicted. Otherwise a client has deleted it, which is a conflict.
//
// The ledger has no names for the error message. finishAudit therefore inverts the entry's digest and starts a scan.
// The scan treats the key as changed, and its conditional write fails with a ConflictError that has the name.
func (f *Follower) finishAudit() error {
	hasLostKeys := false
	err := f.ledger.UpdateAll(func(e *ledger.Entry) {
		switch {
		case e.IsAudited:
		case f.to.Clock().MayHaveExpired(e.Expiry) || !e.IsScanned:
			*e = ledger.Entry{}
		case e.Evictable: // The entry stays, so that each audit counts the key while the source has it
			f.audit.found.Evicted++
		default:
			hasLostKeys = true
			e.Content = ^e.Content
		}
	})
	f.found = f.audit.found
	f.updateStatus(func(s *Status) { s.Keys, s.Findings = f.ledger.Len(), f.found })
	pause := min(time.Duration(f.audit.number)*time.Second, maxAuditInterval)
	f.audit = audit{number: f.audit.number, resumeAt: time.Now().Add(pause)}
	if hasLostKeys {
		f.startScan()
	}
	return err
}
