package replica

import "unkai/internal/datapath/admission"

// A peer's read, prepare or patched accept keeps its value until the record is durable. On a slow disk, many do so at
// once. These values count against the process's account.
// The local coordinator has reserved the memory for its own calls.

// freeWaitingBytes is the size up to which a waiting value is not charged. The transport limits the number of calls.
const freeWaitingBytes = 4 << 10

// chargeValue charges a value that the call is about to keep. If the account cannot take it, the call fails.
func (c *Call) chargeValue(bytes int) bool {
	if c.memory == nil || bytes <= freeWaitingBytes {
		return true
	}
	if !c.memory.TryOverdraw(bytes) {
		c.completeWith(Failed, admission.ErrNoMemory)
		return false
	}
	c.charged += bytes
	return true
}
