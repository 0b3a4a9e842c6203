package recovery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/store"
)

const (
	// pageBytes is the size at which a page ends.
	pageBytes = 512 << 10
	// verifyBytes is how much one request reads if it returns no records. The response need not hold the data.
	verifyBytes = 16 << 20
	// recordTimeout limits one request, which reads up to verifyBytes or waits for the fsync of a page.
	recordTimeout = 20 * time.Second
)

// A page and one more record must fit into a message, and a verification reads at least a page.
const (
	_ = uint64(peer.MaxBodyLen - pageBytes - kv.MaxValueLen)
	_ = uint64(verifyBytes - pageBytes)
)

// RecordServer gives other nodes direct access to this node's store, and accesses theirs. A recovery uses it to
// merge buckets while no replica runs. Outside a recovery, a node with a damaged store uses it to verify the copies
// of other nodes (Coverage).
type RecordServer struct {
	self    kv.NodeID
	network peer.Network
	handler *peer.LimitedHandler
	store   atomic.Pointer[servedStore] // Nil until Serve
}

// servedStore holds the arguments of Serve.
type servedStore struct {
	store.Engine
	buckets   int
	requestID uint64
}

func newRecordServer(self kv.NodeID, network peer.Network) *RecordServer {
	s := &RecordServer{self: self, network: network}
	s.handler = peer.NewLimitedHandler(s.handle)
	network.Handle(peer.MsgRecovery, s.handler)
	return s
}

// Serve opens engine to the survivors of a request. With a requestID of 0, other nodes can only
// verify it.
func (s *RecordServer) Serve(engine store.Engine, buckets int, requestID uint64) {
	s.store.Store(&servedStore{Engine: engine, buckets: buckets, requestID: requestID})
}

// Close waits for the running requests. Call it before the engine is closed.
func (s *RecordServer) Close() { s.handler.Close() }

// verifyBucket has another node read its copy of a bucket. It fails if any record is unreadable.
func (s *RecordServer) verifyBucket(ctx context.Context, id kv.NodeID, b kv.Bucket) error {
	for from := uint64(0); ; {
		page, err := s.call(ctx, id, message{action: actionVerify, bucket: b, hash: from})
		if err != nil || page.hash == math.MaxUint64 {
			return err
		}
		from = page.hash + 1
	}
}

func (s *RecordServer) call(ctx context.Context, to kv.NodeID, req message) (resp message, err error) {
	var reply []byte
	if to == s.self {
		if reply, err = s.handle(to, req.encode()); err != nil {
			err = fmt.Errorf("node %v: %w", to, err)
		}
	} else {
		reply, err = peer.CallSyncWithTimeout(ctx, recordTimeout, s.network, to, peer.MsgRecovery, req.encode())
	}
	if err = errors.Join(err, ctx.Err()); err != nil {
		return resp, err
	}
	return decodeMessage(reply)
}

func (s *RecordServer) handle(_ kv.NodeID, body []byte) ([]byte, error) {
	req, err := decodeMessage(body)
	var resp message
	switch st := s.store.Load(); {
	case err != nil:
	case st == nil || !st.allows(&req):
		err = errors.New("its store is not open for this request")
	case int(req.bucket) >= st.buckets:
		err = fmt.Errorf("invalid bucket %d", req.bucket)
	case req.action == actionWrite:
		if err = st.writePage(&req); errors.Is(err, store.ErrFull) {
			err = fmt.Errorf("needs more free disk space, or memory for a memory store: %w", err)
		}
	default:
		resp, err = st.readPage(&req)
	}
	return resp.encode(), err
}

// allows reports whether req belongs to the recovery for which the store is open. Outside a recovery,
// other nodes can only verify the store.
func (s *servedStore) allows(req *message) bool {
	if s.requestID != req.requestID {
		return false
	}
	return s.requestID != 0 || req.action == actionVerify
}

// readPage reads the accepted records from req.hash on. A page never ends between equal hashes.
// page.hash is the last hash that the page covers, which is math.MaxUint64 at the end of the bucket.
func (s *servedStore) readPage(req *message) (page message, err error) {
	remaining := verifyBytes
	if req.action == actionRead {
		remaining = pageBytes
	}
	for e, err := range s.ScanRanges(req.bucket, []store.HashRange{{First: req.hash, Last: math.MaxUint64}}) {
		if err != nil {
			return page, err
		}
		if remaining <= 0 && e.Hash != page.hash {
			return page, nil
		}
		page.hash = e.Hash
		remaining -= len(e.Key) + e.Record.Len() + store.MaxRecordOverhead
		if req.action == actionRead && e.Record.Ballot != 0 {
			page.entries = appendEntry(page.entries, &e)
		}
	}
	page.hash = math.MaxUint64
	return page, nil
}

// writePage durably replaces records. It can be repeated.
// It also raises the bucket's bounds.
func (s *servedStore) writePage(req *message) error {
	entries, err := decodeEntries(req.entries)
	b, w := req.bucket, newWriter(s.Engine)
	for i := 0; i < len(entries) && err == nil; i++ {
		err = s.replaceRecord(w, b, &entries[i])
	}
	err = errors.Join(err, w.finish())
	stored := store.ReadBounds(s.Engine, b)
	raised := stored.Merge(req.bounds)
	if err == nil && raised.MinBallot != stored.MinBallot {
		err = s.RaiseMinBallot(b, raised.MinBallot)
	}
	if err == nil && raised.Watermark != stored.Watermark {
		err = s.SetWatermark(b, raised.Watermark)
	}
	return err
}

// replaceRecord starts writing e over the stored record. An entry without a ballot removes an
// always-writable record instead: the key was deleted, and another copy has purged its tombstone.
// The sender has resolved e from the bucket's copies, including this one (merge.go), so e wins whatever its ballot.
func (s *servedStore) replaceRecord(w *writer, b kv.Bucket, e *store.Entry) error {
	old, err := s.Head(b, e.Hash, e.Key)
	switch {
	case err != nil:
		return err
	case e.Record.Ballot != 0:
		w.start(&store.Write{
			Bucket:          b,
			Hash:            e.Hash,
			Key:             e.Key,
			Record:          e.Record,
			ExpectedBallot:  old.Record.Ballot,
			ExpectedPromise: old.Record.Promise,
		})
	case old.CausalMetaLen > 0:
		// An always-writable record has no Paxos promise, and stores its digest in that field.
		r := store.PurgeRequest{Hash: e.Hash, Key: e.Key, Ballot: old.Record.Ballot, Digest: old.Record.Promise}
		return store.PurgeOne(s, b, r)
	}
	return nil
}
