package limits

import (
	"encoding/binary"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/store"
)

// Each replica records the reads and writes of cache keys that it sees in its accessTable. Normally only one
// replica records a read, so the evicting node merges the entries of all replicas before it ranks its keys.
//
// Writes also update the set of keys from which each target samples its candidates for eviction (keySet).

// AccessMethod returns what a replica has recorded about some cache keys. The request has the 4-byte fingerprint of
// each key (tagOf). The response has 4 bytes of idle time and 1 byte of reads for each. Integers are little-endian.
const AccessMethod rpc.Method[[]byte, []byte] = "cache_accesses"

// The bytes per key in a request and in a response of AccessMethod.
const (
	tagSize    = 4
	accessSize = 5
)

// OnRead implements replica.Observer.
func (l *Limiter) OnRead(hash uint64, key []byte) {
	if l.cfg.Topology().IsEvictable(key) {
		l.accesses.recordAccess(tagOf(hash), 1)
	}
}

// OnWrite implements replica.Observer.
func (l *Limiter) OnWrite(b kv.Bucket, hash uint64, key []byte, rec store.Record) {
	ns := l.cfg.Topology().Namespace(key)
	if ns == nil || !ns.Evict {
		return
	}
	if rec.Tombstone {
		l.accesses.removeKey(tagOf(hash))
	} else {
		l.accesses.recordAccess(tagOf(hash), 0)
	}
	for _, t := range [...]*target{&l.store, l.currentPlan().targets[string(ns.Prefix)]} {
		switch {
		case t == nil:
		case rec.Tombstone:
			t.sampler.known.removeKey(hash, rec.Ballot)
		default:
			t.sampler.known.putKey(hash, newKeyVersion(b, key, &rec))
		}
	}
}

// ReportAccesses serves AccessMethod.
func (l *Limiter) ReportAccesses(tags []byte) []byte {
	out := make([]byte, 0, len(tags)/tagSize*accessSize)
	now := l.accesses.now()
	for ; len(tags) >= tagSize; tags = tags[tagSize:] {
		a := l.accesses.lookUp(binary.LittleEndian.Uint32(tags), now)
		out = binary.LittleEndian.AppendUint32(out, a.idle)
		out = append(out, a.reads)
	}
	return out
}

// fetchAccesses merges what all replicas have recorded about the keys of a sample, because each read
// is normally recorded by only one of them. It leaves out the replicas that do not respond.
func (l *Limiter) fetchAccesses(sample []candidate) {
	top, now := l.cfg.Topology(), l.accesses.now()
	byNode := map[kv.NodeID][]*candidate{}
	for i := range sample {
		c := &sample[i]
		c.access = l.accesses.lookUp(tagOf(c.hash), now)
		for _, id := range top.Route(c.bucket).CurrentReplicas() {
			if id != l.cfg.Self && id != 0 { // 0 stands for a retired seat
				byNode[id] = append(byNode[id], c)
			}
		}
	}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for id, keys := range byNode {
		calls.Go(func() {
			tags := make([]byte, 0, len(keys)*tagSize)
			for _, c := range keys {
				tags = binary.LittleEndian.AppendUint32(tags, tagOf(c.hash))
			}
			resp, err := l.cfg.FetchAccesses(id, tags)
			if err != nil || len(resp) != len(keys)*accessSize {
				l.cfg.Log.Debug("a replica did not report its accesses to cache keys", "node", id.String(), "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for _, c := range keys {
				c.access = c.access.merge(access{idle: binary.LittleEndian.Uint32(resp), reads: resp[4]})
				resp = resp[accessSize:]
			}
		})
	}
	calls.Wait()
}
