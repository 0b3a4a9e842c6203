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

// batcher are the records that a bucket's joining replicas are sent next.
type batcher struct {
	*sender
	to    [][]byte // a message to each member
	count []int    // of the records in it
}

func (c *sender) newBatcher() *batcher {
	return &batcher{sender: c, to: make([][]byte, len(c.route.Members)), count: make([]int, len(c.route.Members))}
}

// keptMessage is how long a message may be whose memory is kept.
const keptMessage = 4 * maxBatch

// messages keeps the memory of messages for the next bucket.
var messages = sync.Pool{New: func() any { return new([]byte) }}

// add adds a record for some members, and reports whether it is time to send.
func (p *batcher) add(whom quorum.Mask, e *store.Entry) (full bool) {
	for i := range p.to {
		if !whom.Has(i) {
			continue
		}
		if p.count[i] == 0 {
			if p.to[i] == nil {
				p.to[i] = (*messages.Get().(*[]byte))[:0]
			}
			p.to[i] = wire.AppendU32(append(append(p.to[i], bucketrpc.NewRequest(bucketrpc.MsgTransfer, p.b, p.route.Epoch)...), noSums), 0)
		}
		p.to[i] = appendRecord(p.to[i], e)
		p.count[i]++
		full = full || len(p.to[i]) >= maxBatch
	}
	return full
}

// errNotInstalled: a joining replica could not take over a record.
var errNotInstalled = errors.New("a joining replica could not store all the records it was sent")

// send sends each member its records when their turn has come, and waits until they are durable
// there. With the last of them it asks for sums, if there is a level to ask for.
func (p *batcher) send(ctx context.Context, last bool) error {
	var receivers quorum.Mask
	size := 0
	for i := range p.to {
		if p.count[i] > 0 {
			receivers, size = receivers.With(i), size+len(p.to[i])
		}
	}
	if size == 0 {
		return nil
	}
	if err := p.pay(ctx, size); err != nil {
		return err
	}
	errs := bucketrpc.CallReplicas(p.route.Members, receivers, func(i int, id unkai.NodeID) error {
		return p.sendMessage(ctx, i, id, last && p.heard != nil)
	})
	for i := range p.to {
		p.to[i], p.count[i] = p.to[i][:0], 0
	}
	return errors.Join(errs...)
}

// sendMessage sends member i its pending records. With wantDigests it also stores the member's
// digests in p.heard.
func (p *batcher) sendMessage(ctx context.Context, i int, id unkai.NodeID, wantDigests bool) error {
	request := p.to[i]
	if wantDigests {
		request[bucketrpc.HeaderLen] = byte(p.heard.level)
	}
	copy(request[bucketrpc.HeaderLen+1:], wire.AppendU32(nil, uint32(p.count[i])))
	start := time.Now()
	buf := messages.Get().(*[]byte)
	packed, compressed := p.packing.pack(*buf, request)
	if compressed {
		request = packed
	}
	response, err := p.Call(ctx, id, request)
	if err == nil && cap(packed) <= keptMessage { // after an error the buffer may still be in flight
		*buf = packed
		messages.Put(buf)
	}
	in, err := bucketrpc.CheckResponse(response, err)
	rejected := err == nil && in.U8() != 0
	p.answered(time.Since(start), rejected)
	switch {
	case err != nil:
		return err
	case in.Failed():
		return wire.ErrMalformed
	case rejected:
		return errNotInstalled
	}
	p.Counters.Sent.Add(int64(p.count[i]))
	if wantDigests {
		return p.heard.read(i, in)
	}
	return nil
}

// done gives the messages' memory back, unless one may be on its way still.
func (p *batcher) done(failed error) {
	if failed != nil {
		return
	}
	for _, q := range p.to {
		if cap(q) > 0 && cap(q) <= keptMessage {
			messages.Put(&q)
		}
	}
}
