package frontend

import (
	"runtime"
	"sync"
)

const (
	// maxQueuedReplies is how many replies may accumulate. The connection that adds the last one sends them.
	maxQueuedReplies = 64
	// maxQueuedReplyLen limits the size of a queued reply, because it is copied.
	maxQueuedReplyLen = 4 << 10
)

// replyQueue collects small replies of several connections and writes them back to back, after the
// runnable connections have produced theirs. Grouping the work improves CPU cache locality, and a
// client with several connections wakes once for all of them. Without the queue, a request takes
// about 8% more CPU time.
//
// The queue has no goroutine. The connection that adds the first reply yields, and then sends all of them.
type replyQueue struct {
	mu         sync.Mutex // Guards the fields below; it is not held during a write
	head, tail *writer    // Linked by nextQueued; the mu of each is locked
	length     int
	added      int // Replies added since sendQueued last started
}

// newReplyQueues creates enough queues to keep lock contention between CPUs low.
func newReplyQueues() []replyQueue { return make([]replyQueue, 1+runtime.GOMAXPROCS(0)/4) }

// enqueue adds w.queuedReply to the queue, which takes over the lock on w.mu. If either result is true, the
// caller must call sendQueued.
func (q *replyQueue) enqueue(w *writer) (first, full bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == nil {
		q.head = w
	} else {
		q.tail.nextQueued = w
	}
	q.tail = w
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
		w := q.head
		q.head = w.nextQueued
		w.nextQueued = nil
		q.length--
		q.mu.Unlock()
		sent := w.sender.TrySend(w.queuedReply)
		if sent < len(w.queuedReply) {
			go w.writeAndUnlock(w.queuedReply[sent:])
		} else {
			w.mu.Unlock()
		}
		q.mu.Lock()
	}
	q.mu.Unlock()
}

// tryQueueReply queues the reply to a single, unpipelined request, to be sent with the replies of
// other connections. It returns false if the caller must flush the reply itself.
func (c *Conn) tryQueueReply() bool {
	w := &c.writer
	if !c.mayQueueReply() || !w.mu.TryLock() {
		return false
	}
	w.queuedReply = append(w.queuedReply[:0], c.Out...)
	first, full := w.queue.enqueue(w)
	c.Counts[BytesWritten] += int64(len(c.Out))
	c.Out = c.Out[:0]
	if first {
		runtime.Gosched() // Let other connections queue their replies
	}
	if first || full {
		w.queue.sendQueued()
	}
	return true
}

func (c *Conn) mayQueueReply() bool {
	if c.exec.last.Requests != 1 {
		return false
	}
	isSmall := len(c.Out) > 0 && len(c.Out) <= maxQueuedReplyLen && len(c.largeValues) == 0
	hasDirectIO := c.reader.receiver != nil && c.writer.sender != nil
	isClosing := c.writer.hasFailed || c.Quit || c.isAborted || c.IsDraining()
	return isSmall && hasDirectIO && !isClosing && c.s.hasSeveralConns()
}
