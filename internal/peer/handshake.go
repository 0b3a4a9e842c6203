package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"

	"unkai/internal/base/humanize"
	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Both sides start a connection with a hello. They keep the connection only if they share a protocol
// version and a cluster, and if each is the node that the other expects. A side without a cluster ID matches any
// cluster. This file defines the message and those checks. dial.go and accept.go exchange the hellos.

// The protocol versions of the previous release and of this one. Each feature level has its own, so that
// Config.MinProtocolVersion can exclude the releases that lack a level.
const (
	oldestVersion = 13
	newestVersion = 14
)

// connClass is the purpose of a connection.
type connClass uint8

const (
	classSmall    connClass = iota // Ordinary calls
	classBulk                      // Large calls, transfers and repair
	classDiscover                  // No calls; only identifies the node at an address

	// The same for gateways; see Config.Gateway. A listener that supports these classes echoes the
	// class in its hello.
	classGatewaySmall
	classGatewayBulk
)

func (c connClass) isGateway() bool { return c == classGatewaySmall || c == classGatewayBulk }

// hello is the handshake message that each side sends first. Its layout is little-endian:
//
//	magic 4, length of the rest 2, minVersion 1, maxVersion 1, class 1, status 1,
//	cluster 8, self 8, want 8, bootID 8, the lineage, the address and the history
//
// Later versions may append fields, which readers ignore. The first byte distinguishes this
// protocol from others on the same port.
//
// The lineage lists the cluster IDs that recoveries have replaced, which tell a rejected dialer that it is fenced. It
// can also hold an alias that the listener has set for this dialer, and Lineage.Admits accepts only that. The history
// consists of the fields evidence and expectation.
type hello struct {
	minVersion, maxVersion uint8
	class                  connClass
	status                 helloStatus
	cluster                uint64    // 0 if the sender has not joined a cluster
	self                   kv.NodeID // The sender
	want                   kv.NodeID // The expected listener; 0 for any
	bootID                 uint64    // Chosen at random when the process starts
	lineage                Lineage   // Sent only by the listener
	// address is the dialer's peer address. With helloDuplicateID, the listener sends that of the process
	// that keeps the ID.
	address string
	// evidence holds the positions that the sender knows of the receiver. The receiver checks them against its own
	// history, to detect that it runs on an old copy of its data (positions.go).
	evidence    []history.Position
	expectation Expectation // The dialer's claim that this address belongs to a member of its cluster
}

const (
	magicByte      = 0xea
	helloHeaderLen = 6    // The magic and the length
	helloBodyLen   = 36   // The fields that every hello has
	maxHelloLen    = 1024 // Of the rest, including fields that later versions append
)

var magic = [4]byte{magicByte, 'u', 'n', 'k'}

// helloStatus is the listener's result of checkHello and claimID. A dialer always sends helloOK.
type helloStatus uint8

const (
	helloOK helloStatus = iota
	helloWrongVersion
	helloWrongCluster
	helloWrongNode   // The listener is not the expected node
	helloDuplicateID // Another process uses the dialer's ID
	helloSelfDial
)

// ErrOtherCluster means that the other node belongs to a different cluster.
var ErrOtherCluster = errors.New("cluster ID mismatch")

// ErrWrongVersion means that the releases of two processes cannot work together.
var ErrWrongVersion = errors.New("no common protocol version")

// Handshake errors.
var (
	errWrongProtocol = errors.New("the other side does not speak the Unkai peer protocol")
	errWrongNode     = errors.New("unexpected node at this address")
	errDuplicateID   = errors.New("two nodes have the same ID")
	errSelfDial      = errors.New("the address belongs to this node")
)

func (h *hello) appendTo(b []byte) []byte {
	b = append(b, magic[:]...)
	address := h.address
	if len(address) > math.MaxUint8 {
		address = ""
	}
	tail := h.lineage.appendTo(nil)
	tail = wire.AppendKey(tail, []byte(address))
	tail = h.appendHistory(tail)
	b = binary.LittleEndian.AppendUint16(b, uint16(helloBodyLen+len(tail)))
	b = append(b, h.minVersion, h.maxVersion, byte(h.class), byte(h.status))
	b = binary.LittleEndian.AppendUint64(b, h.cluster)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.self))
	b = binary.LittleEndian.AppendUint64(b, uint64(h.want))
	return append(binary.LittleEndian.AppendUint64(b, h.bootID), tail...)
}

func readHello(r io.Reader) (h hello, err error) {
	var buf [maxHelloLen]byte
	head := buf[:helloHeaderLen]
	if _, err := io.ReadFull(r, head); err != nil {
		return h, fmt.Errorf("reading the handshake: %w", err)
	}
	n := int(binary.LittleEndian.Uint16(head[4:]))
	if [4]byte(head) != magic || n < helloBodyLen || n > maxHelloLen {
		return h, errWrongProtocol
	}
	b := buf[:n]
	if _, err := io.ReadFull(r, b); err != nil {
		return h, fmt.Errorf("reading the handshake: %w", err)
	}
	lineage, rest := parseLineage(b[helloBodyLen:])
	in := wire.NewReader(rest)
	h = hello{
		minVersion: b[0], maxVersion: b[1], class: connClass(b[2]), status: helloStatus(b[3]),
		cluster: binary.LittleEndian.Uint64(b[4:]),
		self:    kv.NodeID(binary.LittleEndian.Uint64(b[12:])),
		want:    kv.NodeID(binary.LittleEndian.Uint64(b[20:])),
		bootID:  binary.LittleEndian.Uint64(b[28:]),
		lineage: lineage,
		address: humanize.ReplaceUnprintable(string(in.Key())),
	}
	h.parseHistory(in.Rest())
	return h, nil
}

func (t *Transport) newHello() hello {
	return hello{
		minVersion: t.minVersion(), maxVersion: newestVersion,
		cluster: t.cfg.ClusterID(), self: t.cfg.Self, bootID: t.bootID,
	}
}

// minVersion returns the lowest protocol version that this node currently accepts.
func (t *Transport) minVersion() uint8 {
	if t.cfg.MinProtocolVersion == nil {
		return oldestVersion
	}
	return max(oldestVersion, t.cfg.MinProtocolVersion())
}

// commonVersion returns the highest version that both sides support, or 0 if there is none.
func commonVersion(a, b *hello) uint8 {
	v := min(a.maxVersion, b.maxVersion)
	if v < a.minVersion || v < b.minVersion {
		return 0
	}
	return v
}

// checkHello returns why the two sides must not connect, or helloOK.
func checkHello(local, remote *hello) helloStatus {
	switch {
	case commonVersion(local, remote) == 0:
		return helloWrongVersion
	case !local.lineage.Admits(local.cluster, remote.cluster) && !remote.lineage.Admits(remote.cluster, local.cluster):
		return helloWrongCluster
	case local.self == remote.self && local.bootID == remote.bootID:
		return helloSelfDial
	case local.self == remote.self || remote.self == 0:
		return helloDuplicateID
	case remote.want != 0 && remote.want != local.self:
		return helloWrongNode
	}
	return helloOK
}

func handshakeError(status helloStatus, local, remote *hello) error {
	switch status {
	case helloOK:
		return nil
	case helloWrongVersion:
		advice := "it runs a later release; upgrade this node"
		if remote.maxVersion < oldestVersion {
			advice = "its release is too old to run beside this one; stop all nodes and start this release on all, " +
				"or first upgrade all to the previous release"
		} else if remote.maxVersion < local.minVersion {
			advice = "it runs an earlier release, and this cluster can no longer roll back; upgrade that node"
		}
		return fmt.Errorf("%w: this node supports %d to %d, the other %d to %d: %s",
			ErrWrongVersion, local.minVersion, local.maxVersion, remote.minVersion, remote.maxVersion, advice)
	case helloWrongCluster:
		return fmt.Errorf("%w: this node belongs to %016x, the other to %016x",
			ErrOtherCluster, local.cluster, remote.cluster)
	case helloWrongNode:
		if local.want == 0 { // The local side is the listener
			return fmt.Errorf("%w: the caller expected %s, but this is %s", errWrongNode, remote.want, local.self)
		}
		return fmt.Errorf("%w: found %s", errWrongNode, remote.self)
	case helloDuplicateID:
		if local.address != "" && remote.address != "" {
			return fmt.Errorf("%w: the processes at %s and %s; if both are running, stop the one that runs on a copy of the data directory",
				errDuplicateID, local.address, remote.address)
		}
		return fmt.Errorf("%w: %s and %s", errDuplicateID, local.self, remote.self)
	case helloSelfDial:
		return errSelfDial
	}
	return fmt.Errorf("handshake rejected with code %d", status)
}

// clientHandshake is the dialer's side of the handshake. Unless want is 0, the listener must have that ID.
func (t *Transport) clientHandshake(c net.Conn, class connClass, want kv.NodeID) (hc *establishedConn, err error) {
	hc = &establishedConn{Conn: c, localHello: t.newHello()}
	local, remote := &hc.localHello, &hc.remoteHello
	local.class, local.want = class, want
	local.address = t.cfg.Address
	link := t.newLink(want, class)
	if link != nil {
		local.evidence = link.Shown()
	}
	if t.cfg.Expect != nil && want != 0 {
		local.expectation = t.cfg.Expect(want)
	}
	if _, err = c.Write(local.appendTo(nil)); err != nil {
		return hc, fmt.Errorf("sending the handshake: %w", err)
	}
	if *remote, err = readHello(c); err != nil {
		return hc, err
	}
	status := remote.status
	if status == helloOK {
		status = checkHello(local, remote) // Both sides validate
	}
	if status == helloOK && want != 0 && remote.self != want {
		status = helloWrongNode
	}
	// A third node has rejected this process in favor of another with the same ID, which runs at remote.address. If
	// the IDs are equal instead, the listener is that other process itself.
	isRejectedByThird := status == helloDuplicateID && remote.self != local.self && !t.cfg.Gateway
	if isRejectedByThird {
		t.onRejectedAsDuplicate(remote.address)
	}
	if status == helloOK && t.hasWithdrawn.Load() { // This process has yielded its ID to a duplicate
		return hc, errWithdrawn
	}
	if status == helloOK && link != nil && sharesHistory(local, remote) {
		hc.link = link
		link.SetBootID(remote.bootID)
		return hc, link.Check(remote.evidence)
	}
	return hc, handshakeError(status, local, remote)
}
