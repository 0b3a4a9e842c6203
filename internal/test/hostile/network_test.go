package hostile_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/eventual"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// link is the state of one direction between two nodes.
type link struct {
	// scale is that of its delays; see run.delay.
	scale time.Duration
	// The sender's beliefs about the receiver. They may be wrong.
	seemsDown, seemsSlow bool
	// skipsPermit means that the sender takes turns without asking the receiver, so that the two compete.
	skipsPermit bool
	isCut       bool
}

// endpoint is a process's peer.Network. It delivers a request at most once, and in any order.
type endpoint struct {
	*peertest.Network // For the methods that no test needs
	process           *process
	isForHandover     bool
}

func (e endpoint) IsAlive(id kv.NodeID) bool {
	l := e.process.linkTo(id)
	return !l.seemsDown && (!e.isForHandover || !l.skipsPermit)
}

func (e endpoint) RoundTrip(kv.NodeID) time.Duration { return 0 }

func (e endpoint) Call(to kv.NodeID, c *peer.Call) {
	kind, body := c.Kind, bytes.Clone(c.Body)
	serve := func(receiver *process, respond func([]byte, error)) {
		handler := peer.Handler(receiver.server)
		if kind == peer.MsgHandover {
			handler = receiver.turns
		}
		handler.Serve(peer.NewRequest(e.process.id, kind, body, responder(respond)))
	}
	e.process.send(to, c.Timeout, serve, func(reply []byte, err error) {
		c.Reply = append(c.Reply[:0], reply...)
		c.Err = err
		c.Done.CallDone(c)
	})
}

type responder func([]byte, error)

func (respond responder) SendResponse(_ *peer.Request, reply []byte, isRejected bool) {
	if isRejected {
		respond(nil, &peer.RemoteError{Text: string(reply)})
		return
	}
	respond(bytes.Clone(reply), nil)
}

// send runs serve on another node after a delay, and calls done exactly once.
func (p *process) send(to kv.NodeID, timeout time.Duration, serve func(*process, func([]byte, error)), done func([]byte, error)) {
	r := p.run
	l := p.linkTo(to)
	if p.isDead.Load() || r.isLost(4) {
		done(nil, peer.ErrUnreachable)
		return
	}
	var isDone atomic.Bool
	complete := func(reply []byte, err error) {
		if !isDone.Swap(true) {
			done(reply, err)
		}
	}
	if l.isCut || r.isLost(1) { // The connection breaks, before or after the request arrives
		timeout = r.delay(40 * time.Millisecond)
	}
	timer := time.AfterFunc(timeout, func() { complete(nil, peer.ErrTimeout) })
	if l.isCut || r.isLost(3) {
		return
	}
	time.AfterFunc(r.delay(l.scale), func() {
		receiver := r.node(to).process.Load()
		serve(receiver, func(reply []byte, err error) {
			if receiver.isDead.Load() || receiver.linkTo(p.id).isCut || r.isLost(3) {
				return
			}
			time.AfterFunc(r.delay(l.scale), func() {
				timer.Stop()
				complete(reply, err)
			})
		})
	})
}

// call is send for a caller that waits.
func (p *process) call(to kv.NodeID, serve func(*process) ([]byte, error)) (reply []byte, err error) {
	done := make(chan struct{})
	p.send(to, callTimeout, func(receiver *process, respond func([]byte, error)) { respond(serve(receiver)) }, func(r []byte, e error) {
		reply, err = r, e
		close(done)
	})
	<-done
	return reply, err
}

func (p *process) sendBucketRPC(_ context.Context, to kv.NodeID, request []byte) ([]byte, error) {
	request = bytes.Clone(request)
	return p.call(to, func(receiver *process) ([]byte, error) { return receiver.mux.Dispatch(request) })
}

// RequestPromise implements eventual.WatermarkClient.
func (p *process) RequestPromise(ctx context.Context, to kv.NodeID, req *eventual.WatermarkRequest) (eventual.PromiseResponse, error) {
	responses := make(chan eventual.PromiseResponse, 1)
	_, err := p.call(to, func(receiver *process) ([]byte, error) {
		resp, err := receiver.eventual.HandlePromise(ctx, req)
		responses <- resp
		return nil, err
	})
	if err != nil {
		return eventual.PromiseResponse{}, err
	}
	return <-responses, nil
}

// SetWatermark implements eventual.WatermarkClient.
func (p *process) SetWatermark(_ context.Context, to kv.NodeID, req *eventual.WatermarkRequest) error {
	if p.run.intN(3) == 0 { // Also on a healthy network, because a replica without the watermark is the harder case
		return peer.ErrTimeout
	}
	_, err := p.call(to, func(receiver *process) ([]byte, error) { return nil, receiver.eventual.HandleWatermark(req) })
	return err
}
