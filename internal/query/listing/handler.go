package listing

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file is the replica's side of a key listing. The replica scans a hash range of one bucket, and
// returns the version of each record, including tombstones. The node that builds the page merges the
// responses of several replicas (merge.go). A response that reaches a limit ends early, and reports the
// last hash that it covers.

const (
	// maxScans limits concurrent scans. Up to maxWaitingScans further requests wait up to maxYield for their turn.
	// Other requests are rejected, and their senders retry.
	maxScans        = 48
	maxWaitingScans = 4
	// maxLookups is the number of slots that only lookups in an index use. Further lookups take the free slots of
	// scans.
	maxLookups = 4
	// maxScanned is the approximate limit on the bytes read for one response. Matching keys may be
	// far apart.
	maxScanned = 8 << 20
	// maxYield limits how long a response waits for the throttle; later callers make up the rest. A
	// small scan waits at most its duration at minScanRate (bytes per second), plus minYield for
	// the callers queued before it.
	maxYield    = time.Second
	minYield    = 250 * time.Millisecond
	minScanRate = 1 << 20
)

// Scans must leave workers for transfers and repair.
const _ = uint64(peer.MaxConcurrent - maxScans - maxWaitingScans - maxLookups - 1)

var (
	errTooManyScans = errors.New("this node is serving too many key scans; try again")
	errClosed       = errors.New("this node is stopping")
)

// Close rejects new requests and waits until no handler reads the store. A client may still be
// listing keys through this node.
func (l *Lister) Close() {
	l.closed.Store(true)
	for l.activeRequests.Load() > 0 {
		time.Sleep(time.Millisecond)
	}
}

// RegisterHandlers adds the handlers of listings and queries to mux. They block on disk reads and on
// the throttle that protects client latency.
func (l *Lister) RegisterHandlers(mux bucketrpc.Mux) {
	mux[bucketrpc.MsgQuery] = l.trackRequests(l.handleQuery)
	mux[bucketrpc.MsgListKeys] = l.trackRequests(l.fenceScan(l.handleListKeys))
}

// trackRequests counts the running calls of handle, and rejects requests once the lister is closed.
func (l *Lister) trackRequests(handle bucketrpc.Handler) bucketrpc.Handler {
	return func(in *wire.Reader) ([]byte, error) {
		defer l.activeRequests.Add(-1)
		l.activeRequests.Add(1)
		if l.closed.Load() {
			return nil, errClosed
		}
		return handle(in)
	}
}

// fenceScan checks the epoch before and after a scan, during which the bucket may be dropped.
func (l *Lister) fenceScan(scan func(kv.Bucket, *wire.Reader) ([]byte, error)) bucketrpc.Handler {
	return l.Fence(l.IsMember, func(in *wire.Reader, b kv.Bucket, e kv.Epoch) ([]byte, error) {
		out, err := scan(b, in)
		if err == nil && !l.IsMember(b, e) {
			return []byte{byte(bucketrpc.StatusFenced)}, nil
		}
		return out, err
	})
}

func (l *Lister) handleListKeys(b kv.Bucket, in *wire.Reader) ([]byte, error) {
	q, flags, err := readListRequest(in)
	if err != nil {
		return nil, err
	}
	ranges := q.only
	if len(ranges) == 0 {
		ranges = []store.HashRange{q.hashes}
	}
	s := listScan{listRequest: q, flags: flags}
	opts := replica.ScanOptions{Purpose: replica.ScanForListing, Ranges: ranges, OnCorrupt: replica.YieldCorrupt}
	if len(q.prefixes) > 0 || s.wantsOnlyVersions() || flags&wantDigests != 0 {
		opts.NeedsValue = s.selectValue
	}
	err = l.runScan(&s, func() error { return l.Replica.Scan(b, opts, s.addRecord) })
	if errors.Is(err, store.ErrCorrupt) { // Other replicas must respond for this bucket
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	return s.appendResponse([]byte{byte(bucketrpc.StatusOK)}), err
}

// runScan calls read to fill s, then waits for the throttle and for the records to be durable.
func (l *Lister) runScan(s *listScan, read func() error) error {
	if !l.scans.acquire(context.Background()) {
		return errTooManyScans
	}
	defer l.scans.release()
	s.top, s.covered = l.View(), s.hashes.Last
	err := read()
	slowestScan := time.Duration(s.read) * time.Second / minScanRate
	ctx, cancel := context.WithTimeout(context.Background(), min(maxYield, minYield+slowestScan))
	defer cancel()
	_ = l.WaitForThrottle(ctx, s.read) // After a timeout, later callers wait longer instead
	if err == nil {
		err = l.Replica.AwaitWrites() // Like a get, a listing reports only what the sync policy has acknowledged
	}
	return err
}

// listScan builds a replica's response to MsgListKeys.
//
// The sender asks several replicas for the same range, but only one of them for the values. It says so with flags:
//
//   - wantValues includes the values. wantDigests replaces each with its digest, which a backup compares with its own
//     copy.
//   - countValues counts the values against the byte limit even if they are omitted, so that identical replicas end
//     their responses at the same key. Without wantValues, it means that another replica sends the values.
//   - omitSizes allows the response to report the values' sizes as 0.
type listScan struct {
	listRequest
	top     *topology.View
	flags   byte
	out     []byte // Encoded records
	n       int    // Number of records in out
	size    int    // Bytes counted against the request's limit
	read    int    // Bytes read from the store
	covered uint64 // The response is complete up to this hash
	last    uint64 // Hash of the previous record
	// skippedLen is the length of the next record's value if the scan does not read it, and otherwise 0.
	skippedLen int
}

// wantsOnlyVersions reports whether the sender uses neither the values nor their sizes from this replica.
func (s *listScan) wantsOnlyVersions() bool {
	hasOtherValueSource := s.flags&(countValues|wantValues) == countValues
	return hasOtherValueSource || s.flags&omitSizes != 0
}

// selectValue reports whether addRecord needs the whole of the next record. The header suffices if the sender needs
// neither the value nor its size, which excludes the index terms and is therefore not in the header. Two kinds of
// record are read in any case: an always-writable one for its siblings, and that of a group for its keys.
func (s *listScan) selectValue(e *store.HeadEntry) bool {
	omitsValue := s.wantsOnlyVersions() || s.omitsDigest(&e.Record)
	headerSuffices := omitsValue && e.CausalMetaLen == 0 && !s.top.IsGroupName(e.Key)
	if headerSuffices || !hasAnyPrefix(e.Key, s.prefixes) {
		s.skippedLen = e.ValueLen
		return false
	}
	return true
}

// omitsDigest reports whether the sender has asked for digests, and needs none of this strong record.
// That is so if the record's CAS unique is its ballot. Ballots never repeat, so the unique identifies the value.
func (s *listScan) omitsDigest(r *store.Record) bool {
	return s.flags&wantDigests != 0 && isIdentifiedByCAS(r, s.top.VisibleCAS(r.Epoch, r.Item.CAS))
}

// addRecord adds a record to the response. If the response is full, it stops the scan at the next
// new hash.
func (s *listScan) addRecord(e *store.Entry, corrupt bool) bool {
	isFull := s.n >= s.limit || s.size >= s.bytes || s.read >= maxScanned
	if isFull && e.Hash != s.last && s.read > 0 {
		s.covered = e.Hash - 1
		return false
	}
	s.last = e.Hash
	storedLen := e.Record.Len() + s.skippedLen
	s.skippedLen = 0
	s.read += len(e.Key) + e.Record.Len() + store.MaxRecordOverhead
	if !hasAnyPrefix(e.Key, s.prefixes) {
		return true
	}
	r := record{hash: e.Hash, version: replica.RecordVersion(&e.Record), epoch: e.Record.Epoch, key: e.Key}
	switch {
	case corrupt:
		r.flags = flagCorrupt
	case len(e.Record.CausalMeta) > 0:
		r.flags = flagEventual
		state, err := store.DecodeCausal(&e.Record)
		if err != nil {
			r.flags |= flagCorrupt
			break
		}
		for _, it := range state.Siblings(nil, s.top.FlushOf(e.Key)) {
			r.items = append(r.items, item{Item: it, size: len(it.Value)})
		}
	case e.Record.Tombstone:
		r.flags = flagTombstone
	default:
		r.items = []item{{Item: e.Record.Item, size: len(e.Record.Item.Value)}}
		r.items[0].CAS = s.top.VisibleCAS(e.Record.Epoch, e.Record.Item.CAS)
	}
	for i := range r.items {
		if it := &r.items[i]; s.flags&wantValues == 0 { // With values, size is the length of the raw value that follows
			_, value := terms.SplitRawValue(it.Value)
			it.size = len(value)
		}
	}
	isGroup := s.top.IsGroupName(e.Key) // Its value lists its keys
	if s.flags&wantDigests != 0 && !isGroup {
		replaceWithDigests(r.items, r.flags&flagEventual == 0 && s.omitsDigest(&e.Record))
	}
	s.out = appendRecord(s.out, &r, s.flags&wantValues != 0 || isGroup)
	s.n++
	s.size += len(e.Key) + keyOverhead
	if s.flags&countValues != 0 || isGroup {
		s.size += storedLen // Also if it is omitted, so that identical replicas stop at the same key
	}
	return true
}

func replaceWithDigests(items []item, omitsDigest bool) {
	for i := range items {
		it := &items[i]
		if omitsDigest {
			it.Value = nil
		} else {
			it.Value = digestValue(it.Value)
		}
		it.size, it.isDigest = len(it.Value), true
	}
}

func (s *listScan) appendResponse(out []byte) []byte {
	out = wire.AppendU64(out, s.covered)
	return append(wire.AppendU32(out, uint32(s.n)), s.out...)
}

func hasAnyPrefix(key []byte, prefixes [][]byte) bool {
	return len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(p []byte) bool { return bytes.HasPrefix(key, p) })
}
