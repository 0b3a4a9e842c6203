package transfer

import (
	"context"
	"errors"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// batcher collects records into one MsgTransfer request per joining replica. handler.go describes the format of the
// request.
type batcher struct {
	*sender
	requests [][]byte // indexed like route.Members
	counts   []int    // number of records in each request
}

func (s *sender) newBatcher() *batcher {
	return &batcher{sender: s, requests: make([][]byte, len(s.route.Members)), counts: make([]int, len(s.route.Members))}
}

// maxPooledBuffer is the capacity of the largest buffer that is returned to bufferPool.
// Ordinary messages fit, but one large record does not leave its memory in the pool.
const maxPooledBuffer = 4 * maxBatchBytes

var bufferPool = sync.Pool{New: func() any { return new([]byte) }}

// addRecord appends a record to the requests of the receivers. It reports whether a request is full
// and should be sent.
func (bt *batcher) addRecord(receivers quorum.Mask, e *store.Entry) (full bool) {
	for i := range bt.requests {
		if !receivers.Has(i) {
			continue
		}
		if bt.counts[i] == 0 {
			if bt.requests[i] == nil {
				bt.requests[i] = (*bufferPool.Get().(*[]byte))[:0]
			}
			// sendMessage fills in the level of the digests and the number of records.
			header := bucketrpc.NewRequest(bucketrpc.MsgTransfer, bt.bucket, bt.route.Epoch)
			bt.requests[i] = append(bt.requests[i], header...)
			bt.requests[i] = append(bt.requests[i], noDigests)
			bt.requests[i] = wire.AppendU32(bt.requests[i], 0)
		}
		bt.requests[i] = appendRecord(bt.requests[i], e)
		bt.counts[i]++
		full = full || len(bt.requests[i]) >= maxBatchBytes
	}
	return full
}

var errNotInstalled = errors.New("a joining replica could not store all the records it was sent")

// sendBatch waits for the throttle, sends each member its records, and waits until they are durable
// there. The last batch also requests the receivers' digests, if receiverDigests is set.
// The sender compares these Merkle tree digests to find what still differs (compareAgain).
func (bt *batcher) sendBatch(ctx context.Context, isLast bool) error {
	var receivers quorum.Mask
	size := 0
	for i := range bt.requests {
		if bt.counts[i] > 0 {
			receivers = receivers.With(i)
			size += len(bt.requests[i])
		}
	}
	if size == 0 {
		return nil
	}
	if err := bt.waitToSend(ctx, size); err != nil {
		return err
	}
	errs := bucketrpc.CallReplicas(bt.route.Members, receivers, func(i int, id unkai.NodeID) error {
		return bt.sendMessage(ctx, i, id, isLast && bt.receiverDigests != nil)
	})
	for i := range bt.requests {
		bt.requests[i], bt.counts[i] = bt.requests[i][:0], 0
	}
	return errors.Join(errs...)
}

// sendMessage sends member i its pending records. With wantDigests it also stores the member's
// digests in receiverDigests.
func (bt *batcher) sendMessage(ctx context.Context, i int, id unkai.NodeID, wantDigests bool) error {
	request := bt.requests[i]
	if wantDigests {
		request[bucketrpc.HeaderLen] = byte(bt.receiverDigests.level)
	}
	copy(request[bucketrpc.HeaderLen+1:], wire.AppendU32(nil, uint32(bt.counts[i])))
	release, err := bt.ReserveWindow(ctx, id, len(request))
	if err != nil {
		return err
	}
	defer release()
	start := time.Now()
	buf := bufferPool.Get().(*[]byte)
	encoded, compressed := bt.compressor.compressRequest(*buf, request)
	if compressed {
		request = encoded
	}
	response, err := bt.Call(ctx, id, request)
	if err == nil && cap(encoded) <= maxPooledBuffer { // after an error the buffer may still be in flight
		*buf = encoded
		bufferPool.Put(buf)
	}
	in, err := bucketrpc.CheckResponse(response, err)
	rejected := err == nil && in.U8() != 0
	bt.RecordResponse(id, time.Since(start), rejected)
	switch {
	case err != nil:
		return err
	case in.Failed():
		return wire.ErrMalformed
	case rejected:
		return errNotInstalled
	}
	bt.Counters.Sent.Add(int64(bt.counts[i]))
	if wantDigests {
		return bt.receiverDigests.readMember(i, in)
	}
	return nil
}

// releaseBuffers returns the request buffers to the pool. After an error it does not, because a
// request may still be in flight.
func (bt *batcher) releaseBuffers(err error) {
	if err != nil {
		return
	}
	for _, request := range bt.requests {
		if cap(request) > 0 && cap(request) <= maxPooledBuffer {
			bufferPool.Put(&request)
		}
	}
}
