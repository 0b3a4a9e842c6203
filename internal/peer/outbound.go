package peer

import (
	"errors"
	"io"
	"math"
	"runtime"
	"time"
)

// maxCalls is how many calls may be open to one node on one connection.
const maxCalls = 16 << 10

// outbound is a connection that this node dialled: its calls, and the answers.
// Calls may be put into it before it is connected.
type outbound struct {
	wire
	port     *Transport
	to       *remote
	bulk     bool   // it is for large calls
	theirRun uint64 // set before it is up

	// Guarded by wire.mu. A call's id is its slot and the slot's generation,
	// so that an answer which comes too late finds nobody. Whoever takes a call
	// out of its slot is the one who tells it.
	slots   []slot
	free    []uint32
	awaited int   // calls for which the other node is judged
	soonest int64 // no deadline is before it
	used    int64 // the tick of the last call
	retired bool  // it takes no more calls, and ends when those that are open have
	rested  bool  // it has ended because nobody used it, and the node was there
}

type slot struct {
	call *Call
	gen  uint32
}

func newOutbound(to *remote) *outbound {
	p := to.port
	o := &outbound{port: p, to: to, soonest: math.MaxInt64, used: p.clock.tick()}
	o.init(p, to.silence)
	return o
}

// call sends c. It reports false when the connection takes no more calls: then
// nothing was done.
func (o *outbound) call(c *Call) bool {
	body := pack(c.Body)
	deadline := o.clock.now() + int64(c.Timeout)
	o.mu.Lock()
	if o.retired {
		o.mu.Unlock()
		return false
	}
	var err error
	switch {
	case o.closed:
		err = ErrUnreachable
	case len(o.slots)-len(o.free) >= maxCalls || o.full(len(c.Body)):
		err = ErrBusy
		o.count.Busy++
	}
	if err != nil {
		o.mu.Unlock()
		c.end(err)
		return true
	}
	o.count.Calls++
	o.used = o.clock.tick()
	o.soonest = min(o.soonest, deadline)
	if c.awaited() {
		if o.awaited++; o.awaited == 1 {
			o.awaiting.Store(o.used)
		}
	}
	c.deadline, c.batch = deadline, o.batch
	o.put(frame{what: question, kind: c.Kind, id: o.place(c), body: c.Body}, body)
	o.send(o.awaited <= 1) // else more may come
	o.mu.Unlock()
	o.clock.due(deadline)
	return true
}

// awaited reports whether the answer should come soon: a gateway that follows the cluster
// waits until something has changed.
func (c *Call) awaited() bool { return c.Kind != MsgWatch }

// end tells the owner of c.
func (c *Call) end(err error) {
	c.Err = err
	c.Done.CallDone(c)
}

func (o *outbound) place(c *Call) (id uint64) {
	var at uint32
	if n := len(o.free); n > 0 {
		at, o.free = o.free[n-1], o.free[:n-1]
	} else {
		at = uint32(len(o.slots))
		o.slots = append(o.slots, slot{})
	}
	s := &o.slots[at]
	s.call = c
	return uint64(s.gen)<<32 | uint64(at)
}

// take empties a slot and gives the call that was in it.
func (o *outbound) take(at uint32) *Call {
	s := &o.slots[at]
	c := s.call
	s.call = nil
	s.gen++
	o.free = append(o.free, at)
	if len(o.free) == len(o.slots) {
		o.soonest = math.MaxInt64
	}
	if c.awaited() {
		if o.awaited--; o.awaited == 0 {
			o.awaiting.Store(0)
		}
	}
	return c
}

// answered is told what came back.
func (o *outbound) answered(f frame) {
	at, gen := uint32(f.id), uint32(f.id>>32)
	o.mu.Lock()
	if int(at) >= len(o.slots) || o.slots[at].gen != gen || o.slots[at].call == nil {
		o.mu.Unlock()
		return // its time was up
	}
	c := o.take(at)
	o.count.Responses++
	o.mu.Unlock()
	var err error
	if f.what == refusal {
		c.Reply, err = c.Reply[:0], &RemoteError{Text: string(f.body)}
	} else {
		c.Reply = append(c.Reply[:0], f.body...)
	}
	c.end(err)
}

// hurries reports whether the time of a call is up before that, or the connection is to end soon.
func (o *outbound) hurries(until int64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.soonest < until || o.retired || o.released()
}

// expire ends the calls whose time is up.
func (o *outbound) expire(now int64) {
	var list *Call
	o.mu.Lock()
	if now >= o.soonest {
		o.soonest = math.MaxInt64
		for at := range o.slots {
			switch c := o.slots[at].call; {
			case c == nil:
			case c.deadline <= now:
				o.take(uint32(at)).next = list
				list = c
				o.count.Timeouts++
			default:
				o.soonest = min(o.soonest, c.deadline)
			}
		}
	}
	o.mu.Unlock()
	tell(list, ErrTimeout)
}

func tell(list *Call, err error) {
	for c := list; c != nil; {
		next := c.next
		c.next = nil
		c.end(err)
		c = next
	}
}

// unusedAfter is after how many ticks without a call a connection is closed that need not stay.
const unusedAfter = int64(30 * time.Second / tick)

// retire gives the connection up if nobody has used it for long, or if the other node is
// about to end; then it is closed when the calls that are open have their answers.
func (o *outbound) retire(now int64) {
	released := o.released()
	o.mu.Lock()
	idle := len(o.slots) == len(o.free)
	unused := idle && now-o.used > unusedAfter
	o.retired = o.retired || released || o.bulk && unused
	over := o.retired && idle
	o.mu.Unlock()
	switch {
	case over && released:
		o.abort(errLeft)
	case over:
		o.abort(errUnused)
	case unused && o.up.Load():
		o.to.rest(o)
	}
}

// released reports whether the run at the other end is about to end; see Port.Release.
func (o *outbound) released() bool { return o.up.Load() && o.theirRun == o.to.left.Load() }

// fail ends the connection and all calls on it. What was not yet given to the
// writer has certainly not been sent.
func (o *outbound) fail() {
	var unsent, lost *Call
	o.abort(errStopped)
	o.mu.Lock()
	for at := range o.slots {
		c := o.slots[at].call
		if c == nil {
			continue
		}
		o.take(uint32(at))
		list := &lost
		if c.batch == o.batch {
			list = &unsent
		} else {
			o.count.Lost++
		}
		c.next = *list
		*list = c
	}
	o.gather, o.large = nil, nil
	o.mu.Unlock()
	tell(unsent, ErrUnreachable)
	tell(lost, ErrConnLost)
}

// read takes the answers that come.
func (o *outbound) read() error {
	if !o.bulk {
		o.to.presumed.Store(0) // from now on it is known
	}
	err := o.frames(func(f frame) error {
		switch f.what {
		case answer, refusal:
			o.answered(f)
		case question:
			return errWhat // they are asked on the connection that the other dials
		case beat:
			if f.id == ping {
				o.asks()
			}
		}
		return nil
	}, func() bool {
		if o.awaiting.Load() == 0 {
			runtime.Gosched() // who has its answer goes on first: no other is about to come
		}
		return false
	})
	if errors.Is(err, io.EOF) {
		return errHungUp
	}
	return err
}
