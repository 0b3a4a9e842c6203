package frontend

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"unkai/internal/base/socket"
)

// writer keeps the writes to a client's socket in order. The connection's goroutine writes most replies.
// Other goroutines write queued replies (see replyQueue) and pushed messages.
type writer struct {
	sock  *clientSocket
	log   *slog.Logger
	queue *replyQueue // Shared with other connections

	// mu is held until the latest reply is written. It stays locked while that reply is queued, and the
	// goroutine that writes the reply unlocks it.
	mu          sync.Mutex
	sender      *socket.Sender // nil if unsupported; used under mu
	deadline    time.Time      // The socket's write deadline; guarded by mu
	queuedReply []byte         // The reply that waits in queue; guarded by mu
	nextQueued  *writer        // Guarded by queue.mu

	// hasFailed is set once a write of Conn.Flush has failed, and Flush then writes nothing more. Only the
	// connection's goroutine uses it.
	hasFailed bool
}

// renewDeadline allows at least writeTimeout for a write of size bytes. w.mu must be held.
// Setting a deadline costs as much as a small request, so it is set far ahead and renewed rarely.
func (w *writer) renewDeadline(size int) error {
	if size <= SmallBuffer && time.Until(w.deadline) >= writeTimeout {
		return nil
	}
	w.deadline = time.Now().Add(2*writeTimeout + transferTime(size))
	return w.sock.nc.SetWriteDeadline(w.deadline)
}

// writeAndUnlock writes b and unlocks w.mu. A failure closes the connection.
func (w *writer) writeAndUnlock(b []byte) {
	defer w.mu.Unlock()
	w.deadline = time.Now().Add(writeTimeout)
	err := w.sock.nc.SetWriteDeadline(w.deadline)
	if err == nil {
		_, err = w.sock.nc.Write(b)
	}
	if err != nil {
		w.logError(err)
		w.sock.closeWrite() // Immediately, or the client would read the next reply as the rest of this one
		w.sock.forceClose()
	}
}

// writeLastMessage writes a message after all replies. Only a close may follow.
func (w *writer) writeLastMessage(message io.Reader, timeout time.Duration) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.sock.nc.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	_, err := io.Copy(w.sock.nc, message)
	return err
}

// closeWrite shuts down the write side after all replies, and reports whether it succeeded.
func (w *writer) closeWrite() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sock.closeWrite()
}

// close closes the socket after all replies.
func (w *writer) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	socket.SetCork(w.sock.plainConn(), false) // Unread input makes Close discard what the cork holds back
	_ = w.sock.nc.Close()                     // The client can no longer be notified of an error
}

func (w *writer) logError(err error) {
	if !errors.Is(err, net.ErrClosed) {
		w.log.Debug("failed to send replies to a client", "client", w.sock.nc.RemoteAddr(), "err", err)
	}
}
