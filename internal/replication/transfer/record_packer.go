package transfer

import (
	"context"
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// recordPacker collects records into one MsgTransfer request per joining replica. handler.go describes the format
// of the request.
type recordPacker struct {
	*sender
	requests [][]byte // indexed like route.Members
	counts   []int    // number of records in each request
}

func (s *sender) newRecordPacker() *recordPacker {
	return &recordPacker{
		sender: s, requests: make([][]byte, len(s.route.Members)), counts: make([]int, len(s.route.Members)),
	}
}

// addRecord appends a record to the requests of the receivers. It reports whether a request is full
// and should be sent.
func (packer *recordPacker) addRecord(receivers quorum.Mask, e *store.Entry) (full bool) {
	for i := range packer.requests {
		if !receivers.Has(i) {
			continue
		}
		if packer.counts[i] == 0 {
			// sendMessage fills in the level of the digests and the number of records.
			header := bucketrpc.NewRequest(bucketrpc.MsgTransfer, packer.bucket, packer.route.Epoch)
			packer.requests[i] = append(packer.requests[i], header...)
			packer.requests[i] = append(packer.requests[i], noDigests)
			packer.requests[i] = wire.AppendU32(packer.requests[i], 0)
		}
		packer.requests[i] = appendRecord(packer.requests[i], e)
		packer.counts[i]++
		full = full || len(packer.requests[i]) >= maxRequestBytes
	}
	return full
}

var errNotInstalled = errors.New("a joining replica could not store all the records it was sent")

// sendRecords waits for the throttle, sends each member its records, and waits until they are durable
// there. The last request also asks for the receivers' digests, if receiverDigests is set.
// The sender compares these Merkle tree digests to find what still differs (compareAgain).
func (packer *recordPacker) sendRecords(ctx context.Context, isLast bool) error {
	var receivers quorum.Mask
	size := 0
	for i := range packer.requests {
		if packer.counts[i] > 0 {
			receivers = receivers.With(i)
			size += len(packer.requests[i])
		}
	}
	if size == 0 {
		return nil
	}
	if err := packer.waitToSend(ctx, size); err != nil {
		return err
	}
	errs := bucketrpc.CallReplicas(packer.route.Members, receivers, func(i int, id kv.NodeID) error {
		return packer.sendMessage(ctx, i, id, isLast && packer.receiverDigests != nil)
	})
	for i := range packer.requests {
		packer.requests[i], packer.counts[i] = packer.requests[i][:0], 0
	}
	return errors.Join(errs...)
}

// sendMessage sends member i its pending records. With wantDigests it also stores the member's
// digests in receiverDigests.
func (packer *recordPacker) sendMessage(ctx context.Context, i int, id kv.NodeID, wantDigests bool) error {
	request := packer.requests[i]
	if wantDigests {
		request[bucketrpc.HeaderLen] = byte(packer.receiverDigests.level)
	}
	copy(request[bucketrpc.HeaderLen+1:], wire.AppendU32(nil, uint32(packer.counts[i])))
	release, err := packer.ReserveWindow(ctx, id, len(request))
	if err != nil {
		return err
	}
	defer release()
	start := time.Now()
	in, err := bucketrpc.CheckResponse(packer.Call(ctx, id, compressRequest(request)))
	rejected := err == nil && in.U8() != 0
	packer.RecordResponse(id, time.Since(start), rejected)
	switch {
	case err != nil:
		return err
	case in.Failed():
		return wire.ErrMalformed
	case rejected:
		return errNotInstalled
	}
	packer.Counters.Sent.Add(int64(packer.counts[i]))
	if wantDigests {
		return packer.receiverDigests.readMember(i, in)
	}
	return nil
}
