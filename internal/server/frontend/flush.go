package frontend

// The pending replies of a connection are Conn.Out and the large values that it references without a copy
// ([Workspace]).

// flushThreshold is the size of pending replies, in bytes, that triggers an early write.
const flushThreshold = 64 << 10

// FlushIfFull calls Flush if the pending replies have reached flushThreshold, or if they exceed a
// small buffer and memory is scarce.
func (c *Conn) FlushIfFull() bool {
	if len(c.Out) < SmallBuffer {
		return true
	}
	if len(c.Out) < flushThreshold && !c.s.cfg.Memory.IsScarce() {
		return true
	}
	return c.Flush()
}

// FlushValues calls Flush if the pending replies reference a value, so that its memory can be reused.
func (c *Conn) FlushValues() bool { return len(c.largeValues) == 0 || c.Flush() }

// Flush sends the pending replies. After a failed write it discards them, sets Quit and returns false.
func (c *Conn) Flush() bool {
	if c.writer.hasFailed || c.replyBytes() == 0 {
		c.resetReplies()
		return !c.writer.hasFailed
	}
	n, err := c.writeReplies()
	c.Counts[BytesWritten] += n
	clear(c.largeValues) // The pooled workspace must not keep them reachable
	clear(c.writeBufs)
	c.resetReplies()
	if err == nil {
		return true
	}
	c.writer.hasFailed = true
	c.Quit = true
	c.writer.logError(err)
	return false
}

// writeReplies returns the number of bytes written. The connection reads ahead during each step that can
// block; see read_ahead.go.
func (c *Conn) writeReplies() (int64, error) {
	w := &c.writer
	if !w.mu.TryLock() { // Another goroutine is sending the previous reply
		c.beginWrite()
		w.mu.Lock()
		c.endWrite()
	}
	defer w.mu.Unlock()
	if err := w.renewDeadline(c.replyBytes()); err != nil {
		return 0, err
	}
	sent := 0
	if len(c.largeValues) == 0 {
		sent = w.sender.TrySend(c.Out)
		if sent == len(c.Out) {
			return int64(sent), nil
		}
	}
	c.prepareWrite(sent)
	c.beginWrite()
	defer c.endWrite()
	n, err := c.writing.WriteTo(c.nc) // Usually one writev call
	return int64(sent) + n, err
}

// Push sends a message that is not a reply, from any goroutine. A failure closes the connection.
func (c *Conn) Push(message []byte) {
	c.writer.mu.Lock()
	c.writer.writeAndUnlock(message)
}
