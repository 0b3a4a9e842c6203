package memcache

import (
	"runtime"
	"sync"
	"time"
)

const (
	// maxGathered is how many replies are sent together.
	maxGathered = 64
	// gatheredSize is how long one may be: it is copied.
	gatheredSize = 4 << 10
)

// gatherer sends small replies to several connections one after the other, once those who are
// being served have theirs: answering and sending then find what they need in the processor's
// caches, and a client with several connections is woken once for all of them.
type gatherer struct {
	mu          sync.Mutex
	first, last *conn // whose replies wait, by their behind; they are locked for sending
	waiting     int   // how many those are
	added       int   // since somebody began to send
}

// newGatherers are as many as keep processors out of each other's way.
func newGatherers() []gatherer { return make([]gatherer, 1+runtime.GOMAXPROCS(0)/4) }

// add has c's reply wait. Who brings the first or the last has to see to it that they are sent.
func (g *gatherer) add(c *conn) (first, last bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.first == nil {
		g.first = c
	} else {
		g.last.behind = c
	}
	g.last = c
	g.waiting++
	g.added++
	return g.added == 1, g.added >= maxGathered
}

// send sends as many replies as wait now. It takes one at a time: the client that it wakes may
// take its processor for milliseconds, and then who sends next takes the rest.
func (g *gatherer) send() {
	g.mu.Lock()
	g.added = 0
	for left := g.waiting; left > 0 && g.first != nil; left-- {
		c := g.first
		g.first, c.behind = c.behind, nil
		g.waiting--
		g.mu.Unlock()
		if n := c.sender.TrySend(c.gathered); n < len(c.gathered) {
			go c.sendRest(c.gathered[n:])
		} else {
			c.sending.Unlock()
		}
		g.mu.Lock()
	}
	g.mu.Unlock()
}

// gather has the reply to a request that came alone sent with those to others. It reports false
// where it has to be sent by itself.
func (c *conn) gather() bool {
	if len(c.requests) != 1 || len(c.out) == 0 || len(c.out) > gatheredSize || len(c.insets) > 0 ||
		c.receiver == nil || c.sender == nil || c.broken || c.quit || c.failed || c.leaving.Load() || c.s.open.Load() < 2 {
		return false
	}
	c.sending.Lock()
	c.gathered = append(c.gathered[:0], c.out...)
	first, last := c.gatherer.add(c)
	c.count[bytesWritten] += int64(len(c.out))
	c.out = c.out[:0]
	if first {
		runtime.Gosched() // until others have been answered
	}
	if first || last {
		c.gatherer.send()
	}
	return true
}

// sendRest sends what the client did not take at once, and ends the connection if it never does.
func (c *conn) sendRest(b []byte) {
	defer c.sending.Unlock()
	c.writeBy = time.Now().Add(writeTimeout)
	err := c.nc.SetWriteDeadline(c.writeBy)
	if err == nil {
		_, err = c.nc.Write(b)
	}
	if err != nil {
		c.refusesReplies(err)
		c.closeWrite() // at once: the next reply would be taken for the rest of this one
		c.cut()        // its goroutine learns of it by its read
	}
}
