// Package slowness decides which nodes are slow. It compares each node with the others, because no
// fixed threshold suits every disk and network. See docs/decisions/slow-nodes.md.
//
// A node judges its own disk, and every process judges the response times of its peers. They
// exchange the results in probes, so that they agree on the coordinator of a key.
package slowness

import (
	"encoding/binary"

	"unkai"
	"unkai/internal/core/wire"
)

// Millis is a duration, or a time on a monotonic clock, in milliseconds.
type Millis = int64

// NoDisk is the disk latency of a process without a disk store.
const NoDisk Millis = -1

// Cause is the resource that makes a node slow.
type Cause uint8

// The causes. None means that the node is not slow.
const (
	None Cause = iota
	Disk
	CPU
	Link
)

// String returns the name that the API and the metrics use.
func (c Cause) String() string { return [...]string{"", "disk", "cpu", "link"}[c] }

// Verdict describes a slow node. The zero value means that the node is not slow.
type Verdict struct {
	Cause   Cause
	Stalled bool // The node cannot acknowledge writes in time
}

// IsSlow reports whether requests should avoid the node.
func (v Verdict) IsSlow() bool { return v.Cause != None }

// Load describes how a node's own clients are served.
type Load struct {
	Overloaded bool // The node rejects or delays requests
	Failing    bool // Requests fail for another reason
}

// Finding is what a process knows about a node that is not healthy.
type Finding struct {
	Node unkai.NodeID
	Verdict
	Load
}

// Report is the content of a probe and of its response.
type Report struct {
	Disk     Millis       // The sender's disk latency
	Starved  bool         // The sender's timers fire late
	Self     Verdict      // On the sender
	Receiver Verdict      // On the receiver, from the sender's own measurements
	Suspect  unkai.NodeID // A node that the receiver should measure too, or 0
	Load
}

func (r *Report) flags() [5]*bool {
	return [...]*bool{&r.Starved, &r.Self.Stalled, &r.Receiver.Stalled, &r.Overloaded, &r.Failing}
}

// AppendTo appends the encoded report.
func (r Report) AppendTo(b []byte) []byte {
	var bits byte
	for i, flag := range r.flags() {
		if *flag {
			bits |= 1 << i
		}
	}
	b = append(b, bits, byte(r.Self.Cause), byte(r.Receiver.Cause))
	b = wire.AppendU64(b, uint64(r.Suspect))
	return binary.AppendVarint(b, r.Disk)
}

// maxLatency keeps the arithmetic on a reported latency from overflowing.
const maxLatency = 1 << 40

// DecodeReport decodes a report. It ignores the bytes that follow it.
func DecodeReport(b []byte) (r Report, err error) {
	in := wire.NewReader(b)
	bits := in.U8()
	for i, flag := range r.flags() {
		*flag = bits&(1<<i) != 0
	}
	r.Self.Cause = Cause(in.U8())
	r.Receiver.Cause = Cause(in.U8())
	r.Suspect = unkai.NodeID(in.U64())
	r.Disk = in.Varint()
	if in.Failed() || r.Self.Cause > Link || r.Receiver.Cause > Link || r.Disk < NoDisk || r.Disk > maxLatency {
		return Report{}, wire.ErrMalformed
	}
	return r, nil
}
