package frontend

import (
	"runtime"
	"sync"
	"time"
)

const (
	maxQueuedReplies = 64
	// maxQueuedReplyLen limits the size of a queued reply, because it is copied.
	maxQueuedReplyLen = 4 << 10
)

// replyQueue collects small replies of several connections and writes them back to back, after the
// runnable connections have produced theirs. Grouping the work improves CPU cache locality, and a
// client with several connections wakes once for all of them. Without the queue, a request takes
// about 8% more CPU time.
type replyQueue struct {
	mu         sync.Mutex
	head, tail *Conn // Linked by nextQueued; the writeMu of each is locked
	length     int
	added      int // Replies added since sendQueued last started
}

// newReplyQueues creates enough queues to keep lock contention between CPUs low.
func newReplyQueues() []replyQueue { return make([]replyQueue, 1+runtime.GOMAXPROCS(0)/4) }

// enqueue adds c's reply to the queue. If either result is true, the caller must call sendQueued.
func (q *replyQueue) enqueue(c *Conn) (first, full bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == nil {
		q.head = c
	} else {
		q.tail.nextQueued = c
	}
	q.tail = c
	q.length++
	q.added++
	return q.added == 1, q.added >= maxQueuedReplies
}

// sendQueued sends up to as many replies as were queued when it was called. It dequeues one at a
// time: a woken client may preempt this thread for milliseconds, and the next caller can then send
// the rest.
func (q *replyQueue) sendQueued() {
	q.mu.Lock()
	q.added = 0
	for left := q.length; left > 0 && q.head != nil; left-- {
		c := q.head
		q.head, c.nextQueued = c.nextQueued, nil
		q.length--
		q.mu.Unlock()
		if n := c.sender.TrySend(c.queuedReply); n < len(c.queuedReply) {
			go c.writeRemainder(c.queuedReply[n:])
		} else {
			c.writeMu.Unlock()
		}
		q.mu.Lock()
	}
	q.mu.Unlock()
}

// tryQueueReply queues the reply to a single, unpipelined request, to be sent with the replies of
// other connections. It returns false if the caller must flush the reply itself.
func (c *Conn) tryQueueReply() bool {
	if !c.mayQueueReply() || !c.writeMu.TryLock() {
		return false
	}
	c.queuedReply = append(c.queuedReply[:0], c.Out...)
	first, full := c.replyQueue.enqueue(c)
	c.Counts[BytesWritten] += int64(len(c.Out))
	c.Out = c.Out[:0]
	if first {
		runtime.Gosched() // Let other connections queue their replies
	}
	if first || full {
		c.replyQueue.sendQueued()
	}
	return true
}

func (c *Conn) mayQueueReply() bool {
	if c.last.Requests != 1 {
		return false
	}
	isSmall := len(c.Out) > 0 && len(c.Out) <= maxQueuedReplyLen && len(c.largeValues) == 0
	hasDirectIO := c.receiver != nil && c.sender != nil
	isClosing := c.writeFailed || c.Quit || c.failed || c.IsDraining()
	return isSmall && hasDirectIO && !isClosing && c.s.open.Load() >= 2
}

// Push sends a message that is not a reply, from any goroutine. A failure closes the connection.
func (c *Conn) Push(message []byte) {
	c.writeMu.Lock()
	c.writeRemainder(message)
}

// writeRemainder finishes a partial write and unlocks writeMu. A failure closes the connection.
func (c *Conn) writeRemainder(b []byte) {
	defer c.writeMu.Unlock()
	c.writeDeadline = time.Now().Add(writeTimeout)
	err := c.nc.SetWriteDeadline(c.writeDeadline)
	if err == nil {
		_, err = c.nc.Write(b)
	}
	if err != nil {
		c.logWriteError(err)
		c.closeWrite() // Immediately, or the client would read the next reply as the rest of this one
		c.forceClose() // The connection's goroutine notices when its read fails
	}
}
