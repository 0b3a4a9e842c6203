package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
)

// How a node is dialled.
const (
	dialTimeout = time.Second
	firstPause  = 50 * time.Millisecond
	lastPause   = time.Second
)

// remote is another node: the connection for small calls, which is kept as long as the node is
// known and Port.Keep wants that, and the one for large ones, which is made when needed.
type remote struct {
	port   *Transport
	id     unkai.NodeID
	ctx    context.Context
	cancel context.CancelFunc
	moved  chan struct{}

	small atomic.Pointer[outbound]
	bulk  atomic.Pointer[outbound]

	// presumed is the run that is there as far as is known while nobody needs a connection; 0: none,
	// or there is a connection, which says so.
	presumed atomic.Uint64

	newest  atomic.Uint32 // the highest version that it spoke when it was connected last
	left    atomic.Uint64 // the run that is about to end; see Port.Release
	silence *silence
	missed  atomic.Uint64 // the run that was given up for its silence

	down atomic.Int64 // calls refused because there was no connection

	mu      sync.Mutex // held for the fields below, and while small or bulk is set
	keeps   bool       // the small connection is there, or being made
	told    presence   // what was found last, here or by others; see Port.Presume
	addr    string
	absence absence
	count   counting
}

func newRemote(p *Transport, id unkai.NodeID, addr string) *remote {
	r := &remote{port: p, id: id, addr: addr, moved: make(chan struct{}, 1), silence: new(silence)}
	p.mu.Lock()
	if have := p.claims[claimant{id, false}]; have != nil {
		r.silence = have.silence
	}
	p.mu.Unlock()
	r.ctx, r.cancel = context.WithCancel(p.ctx)
	return r
}

// moveTo makes r dial addr from now on, at once if it is waiting to dial.
func (r *remote) moveTo(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if addr == r.addr {
		return
	}
	r.addr = addr
	select {
	case r.moved <- struct{}{}:
	default:
	}
}

func (r *remote) where() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.addr
}

// call takes c on, unless there is no connection.
func (r *remote) call(c *Call) bool {
	large := c.Kind == MsgTransfer || c.Kind == MsgRepair || len(c.Body) > LargeBodyLen
	for {
		o := r.small.Load()
		if o == nil {
			o = r.open()
		}
		switch {
		case o == nil:
			return false
		case large:
			return r.callLarge(c)
		case o.call(c):
			return true
		case r.small.Load() == o:
			return false // the node is about to end
		}
	}
}

func (r *remote) callLarge(c *Call) bool {
	for {
		o := r.openBulk()
		if o == nil || o.call(c) {
			return o != nil
		}
		r.bulk.CompareAndSwap(o, nil) // it was given up
	}
}

// openBulk is the connection for large calls, nil when this node is stopping.
func (r *remote) openBulk() *outbound {
	if o := r.bulk.Load(); o != nil {
		return o
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.bulk.Load(); o != nil {
		return o
	}
	o := newOutbound(r)
	o.bulk = true
	if !r.port.add(o, func() { r.carry(o, &r.bulk, bulk) }) { // which waits for the lock
		return nil
	}
	r.bulk.Store(o) // now that its calls are sure to end
	return o
}

// keep keeps the small connection until the node is forgotten, or nobody needs it. Calls may
// already wait in o, for the first one.
func (r *remote) keep(o *outbound) {
	pause := firstPause
	for {
		if lived := r.carry(o, &r.small, small); lived > lastPause {
			pause = firstPause
		}
		if o.rested {
			return
		}
		t := time.NewTimer(pause/2 + rand.N(pause/2))
		select {
		case <-r.ctx.Done():
		case <-r.moved:
			pause = firstPause
		case <-t.C:
			pause = min(2*pause, lastPause)
		}
		t.Stop()
		if r.isDead() {
			return
		}
		o = newOutbound(r)
		if r.ctx.Err() != nil || !r.port.add(o, func() {}) {
			return
		}
	}
}

// carry dials and carries the calls in o, which has its place at at, until the
// connection ends. It says how long that was.
func (r *remote) carry(o *outbound, at *atomic.Pointer[outbound], l lane) time.Duration {
	addr := r.where()
	r.begins(o)
	c, err := r.port.dial(r.ctx, addr, l, r.id)
	began := time.Now()
	if err == nil {
		o.mine, o.theirs, o.newest = c.mine.cluster, c.theirs.cluster, c.theirs.newest
		o.theirRun = c.theirs.run
		r.newest.Store(uint32(o.newest))
		o.quiet = c.theirs.lane.ofGateway() || c.theirs.newest >= quietVersion // else it waits for beats
		o.gateway = r.port.cfg.Gateway
		if r.missed.Swap(0) == o.theirRun { // it was late, or cut off: it may happen again
			r.silence.ended(r.port.clock.tick(), leastSilence)
		}
		r.connected(addr, l, o.theirRun)
		at.Store(o)
		r.port.cfg.OnConnChange()
		stop := context.AfterFunc(r.ctx, func() { o.abort(errStopped) })
		err = o.run(c.Conn, o.read)
		stop()
		if errors.Is(err, errSilent) {
			r.missed.Store(o.theirRun)
			r.port.doubt(r.id)
		}
	}
	at.CompareAndSwap(o, nil)
	o.fail()
	r.port.remove(o)
	r.ends(o)
	if l == small && !o.rested {
		r.presumed.Store(0)
		r.complain(addr, err)
		r.port.cfg.OnConnChange()
	}
	return time.Since(began)
}

func (r *remote) connected(addr string, l lane, run uint64) {
	var away time.Duration
	say := false
	r.mu.Lock()
	if l == small {
		away, say = r.absence.ends(time.Now())
		r.told = presence{run: run}
	}
	r.count.connects++
	r.mu.Unlock()
	r.port.mu.Lock()
	r.port.total.Connects++
	r.port.mu.Unlock()
	if say {
		r.port.cfg.Log.Info("connected to a node", "node", r.id, "addr", addr, "away", away.Round(time.Millisecond))
	}
}

// reason is what an error says without port numbers, which are always others.
func reason(err error) string {
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Err.Error()
	}
	return err.Error()
}

// absent is the reason for which there is no connection. That a node is away shows in many
// ways, which are one reason.
func absent(err error) string {
	var op *net.OpError
	for _, away := range []error{errHungUp, errSilent, errStuck, errLeft, io.EOF, io.ErrUnexpectedEOF, context.DeadlineExceeded} {
		if errors.Is(err, away) || errors.As(err, &op) {
			return "away"
		}
	}
	return err.Error()
}

// complain logs why there is no connection; see absence.
func (r *remote) complain(addr string, err error) {
	if r.ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	say := r.absence.begins(time.Now(), absent(err))
	r.mu.Unlock()
	level := slog.LevelWarn
	if errors.Is(err, errLeft) {
		level = slog.LevelInfo
	}
	if say {
		r.port.cfg.Log.Log(r.ctx, level, "no connection to a node", "node", r.id, "addr", addr, "err", err,
			"hint", "unless the node was stopped on purpose, check its process and the network")
	}
}

// sumUp logs what was not logged of a node that comes and goes, now and then.
func (r *remote) sumUp() {
	r.mu.Lock()
	times, away := r.absence.sum(time.Now())
	r.mu.Unlock()
	if times > 0 {
		r.port.cfg.Log.Warn("the connection to a node keeps failing", "node", r.id, "times", times, "away", away.Round(time.Millisecond),
			"hint", "check the network, and whether that node is overloaded or keeps restarting")
	}
}
