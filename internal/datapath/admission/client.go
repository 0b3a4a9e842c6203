package admission

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
)

// This file charges a client's values to the account. The router reserves memory before it reads values (TryReserve
// and Gate.Reserve). After the batch has run, it replaces the reservations with the real size (ChargeValues).

const (
	// FreeBytes is the size of the values that a batch may hold without a charge. The limit on connections
	// bounds their total, and small requests never wait for memory.
	FreeBytes = 16 << 10
	// valueCopies is how often a value is in memory while its operation runs: in a message, in the
	// coordinator's buffer, and twice while the batch's buffer grows.
	valueCopies = 4
)

// Client is the state of one source of batches. It is not safe for concurrent use.
type Client struct {
	// Memory is the client's part of the account.
	Memory *account.Consumer
	// Done, if not nil, is closed when the server has closed the client's connection.
	Done <-chan struct{}
	// HasLeft is set when a limiter has found the connection closed.
	HasLeft bool
	// IsQueued is set while a batch that expects replies waits in a limiter. Any goroutine may read it.
	IsQueued atomic.Bool
	// IsStreaming is set while the client sends in bulk. It is then slowed down instead of rejected.
	IsStreaming bool

	values     int // The part of Memory that covers the values of the current batch
	rejections int // Batches rejected in a row, from which a limiter infers whether the next one is a retry
}

// Sender is a source of batches, such as a connection, whose Client lasts from one batch to the next.
type Sender interface {
	kv.BatchSender
	Admission() *Client
}

// ChargeValues replaces all reservations with a charge for the values that the client's batch now holds.
func (c *Client) ChargeValues(bytes int) {
	charge := max(bytes-FreeBytes, 0)
	c.Memory.Add(charge - c.values)
	c.values = charge
}

// Reset releases the values, and prepares c for another sender.
func (c *Client) Reset() {
	c.ChargeValues(0)
	c.Memory.Rest() // Acquire would otherwise leave headroom for the previous sender's requests
	*c = Client{Memory: c.Memory}
}

// TryReserve reserves memory for values of up to the given size, if that leaves half of the account free.
func (c *Client) TryReserve(bytes int) bool {
	charge := valueCopies * max(bytes-FreeBytes, 0)
	if !c.Memory.TakeSpare(charge) {
		return false
	}
	c.values += charge
	return true
}

// Reserve waits for the memory to read values of a known size. The copies may exceed a small account.
func (g *Gate) Reserve(c *Client, bytes int, timeout time.Duration) bool {
	charge := g.chargeFor(c, bytes)
	if !c.Memory.Acquire(charge, timeout) {
		return false
	}
	c.values += charge
	return true
}

// TryOverdraw is Reserve for a batch that other clients wait for; see account.Consumer.TryOverdraw.
func (g *Gate) TryOverdraw(c *Client, bytes int) bool {
	charge := g.chargeFor(c, bytes)
	if !c.Memory.TryOverdraw(charge) {
		return false
	}
	c.values += charge
	return true
}

// chargeFor returns the memory to reserve for values of the given size, including their copies. If the copies would
// take the client beyond the size of the whole account, the charge ends there. It always covers one copy.
func (g *Gate) chargeFor(c *Client, bytes int) int {
	bytes = max(bytes-FreeBytes, 0)
	available := int(g.Memory.Size() - c.Memory.Balance())
	return max(min(valueCopies*bytes, available), bytes)
}

// FairShare returns the bytes that a number of admitted operations should reserve before they know their
// sizes. All operations in flight share a third of the account, which is below the limit of TryReserve.
func (g *Gate) FairShare(reads int) int {
	running := max(cost(g.Clients.inFlight.Load()).ops(), int64(reads))
	return int(g.Memory.Size() / 3 / valueCopies * int64(reads) / running)
}
