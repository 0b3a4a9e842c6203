// Package slowness decides which nodes are slow. It compares each node with the others, because no
// fixed threshold suits every disk and network. See docs/decisions/failure-detection.md#slow-nodes.
//
// A node judges its own disk, and every process judges the response times of its peers. They
// exchange the results in health checks, so that they agree on the coordinator of a key.
//
// # Terms
//
//   - A step is one call of Detector.Step. It updates the verdicts, and plans the next health checks.
//   - A health check is a request that measures a peer's response time. The health check and its response each carry a
//     Report.
//   - A neighbor is one of the few peers that a process compares others with. A suspect is a peer that it checks
//     because the peer may be slow (select.go).
//   - A gauge turns the delays of one disk or peer into a score, and the score into a verdict (gauge.go).
//   - A delay is compared with a reference, the median delay of other nodes, and with the noise, the delay that
//     waiting for a CPU explains.
//   - A verdict's [Cause] is the node's disk, its CPU or its link.
//   - An accusation is a peer's report that this node is slow.
//   - A notice is a node's finding about itself, which health checks relay to all processes (notice.go).
//   - A stalled node is so slow that it cannot acknowledge writes in time.
//   - A starved process waits for a CPU longer than its own work explains (scheduling.go).
//   - A step takes an [Input] and returns a [Plan]. Package slownodes supplies the measurements and sends the health
//     checks.
//   - Package peer defines boot IDs.
package slowness

import (
	"encoding/binary"

	"unkai/internal/core/kv"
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
	Overloaded bool // The node rejects or delays requests, or a backlog has made it slow
	Failing    bool // Requests or connections of its clients keep failing
	// NamespaceFull means that a namespace keeps rejecting the writes of its clients. Releases before 0.9.0 ignore it.
	NamespaceFull bool
}

// Finding is what a process knows about a node that is slow or reports a [Load].
type Finding struct {
	Node kv.NodeID
	Verdict
	Load
}

func (f Finding) isHealthy() bool { return f == Finding{Node: f.Node} }

// Report is the content of a health check and of its response.
type Report struct {
	Disk     Millis    // The sender's disk latency
	Starved  bool      // The sender lacks CPU time
	Self     Verdict   // On the sender
	Receiver Verdict   // On the receiver, from the sender's own measurements
	Suspect  kv.NodeID // A node that the receiver should measure too, or 0
	Load

	Inactive  bool   // The sender is starting or stopping
	Confirmed bool   // Enough other nodes find the sender slow, so the receiver can stop measuring it
	Queue     Millis // How long the sender's goroutines wait for its own work
	Wait      Millis // How long they wait for a CPU in total
	Usage     int64  // The sender's CPU usage, in thousandths of a core
	Version   Version
	Notices   []Notice // Of other nodes
}

func (r *Report) flags() []*bool {
	return []*bool{
		&r.Starved, &r.Self.Stalled, &r.Receiver.Stalled, &r.Overloaded, &r.Failing, &r.Inactive, &r.Confirmed,
		&r.NamespaceFull,
	}
}

func (n *Notice) flags() []*bool {
	return []*bool{&n.Stalled, &n.Overloaded, &n.Failing, &n.NamespaceFull}
}

func packFlags(flags []*bool) (bits byte) {
	for i, flag := range flags {
		bits |= wire.FlagIf(*flag, 1<<i)
	}
	return bits
}

func unpackFlags(bits byte, flags []*bool) {
	for i, flag := range flags {
		*flag = bits&(1<<i) != 0
	}
}

// AppendTo appends the encoded report.
func (r Report) AppendTo(b []byte) []byte {
	b = append(b, packFlags(r.flags()), byte(r.Self.Cause), byte(r.Receiver.Cause))
	b = wire.AppendU64(b, uint64(r.Suspect))
	b = binary.AppendVarint(b, r.Disk)
	b = binary.AppendVarint(b, r.Queue)
	b = binary.AppendVarint(b, r.Wait)
	b = binary.AppendVarint(b, r.Usage)
	b = appendVersion(b, r.Version)
	return wire.AppendList(b, r.Notices, appendNotice)
}

func appendVersion(b []byte, v Version) []byte {
	return binary.AppendUvarint(wire.AppendU64(b, v.BootID), v.Step)
}

func appendNotice(b []byte, n Notice) []byte {
	b = wire.AppendU64(b, uint64(n.Node))
	b = append(b, packFlags(n.flags()), byte(n.Cause))
	b = appendVersion(b, n.Version)
	return binary.AppendVarint(b, n.TTL)
}

const (
	// maxLatency keeps the arithmetic on a reported latency from overflowing.
	maxLatency = 1 << 40
	// minNoticeBytes is the size of an encoded notice whose varints each take one byte.
	minNoticeBytes = 20
)

// DecodeReport decodes a report. It ignores the bytes that follow it.
func DecodeReport(b []byte) (r Report, err error) {
	in := wire.NewReader(b)
	unpackFlags(in.U8(), r.flags())
	r.Self.Cause = readCause(in)
	r.Receiver.Cause = readCause(in)
	r.Suspect = kv.NodeID(in.U64())
	r.Disk = readMeasurement(in, NoDisk)
	r.Queue = readMeasurement(in, 0)
	r.Wait = readMeasurement(in, 0)
	r.Usage = readMeasurement(in, 0)
	r.Version = readVersion(in)
	r.Notices = wire.ReadList(in, minNoticeBytes, maxNotices, func() Notice { return readNotice(in) })
	if in.Failed() {
		return Report{}, wire.ErrMalformed
	}
	return r, nil
}

func readNotice(in *wire.Reader) (n Notice) {
	n.Node = kv.NodeID(in.U64())
	unpackFlags(in.U8(), n.flags())
	n.Cause = readCause(in)
	n.Version = readVersion(in)
	n.TTL = min(readMeasurement(in, 0), noticeLifetime)
	return n
}

func readVersion(in *wire.Reader) Version { return Version{BootID: in.U64(), Step: in.Uvarint()} }

func readCause(in *wire.Reader) Cause {
	c := Cause(in.U8())
	if c > Link {
		in.Fail()
	}
	return c
}

func readMeasurement(in *wire.Reader, minimum int64) int64 {
	d := in.Varint()
	if d < minimum || d > maxLatency {
		in.Fail()
	}
	return d
}
