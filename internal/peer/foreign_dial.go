package peer

import (
	"net"
	"net/netip"

	"unkai/internal/core/kv"
)

// Expectation is a dialer's statement that the listener's address belongs to a member of its cluster.
type Expectation struct {
	// Managers lists the managers that the dialer can reach, including itself. Majority is the number that its cluster
	// needs. Majority is 0 if the dialer expects no member.
	Managers []kv.NodeID
	Majority int
}

// maxManagers limits Expectation.Managers in a hello.
const maxManagers = 8

// ForeignDial describes a dialer that expects a member of its cluster at this node's address, and that this node does
// not know as a member of its own.
type ForeignDial struct {
	Address string // Of the dialer; only the host that the connection has come from, unless IsAdmitted
	Cluster uint64
	Want    kv.NodeID // The expected member, which may have this node's ID
	Expectation
	// IsAdmitted means that the dialer has credentials, or that Config.Admit accepts its host. A node without a cluster
	// admits no other host. Any host can send the other dials, so they must have no lasting effect.
	IsAdmitted bool
	// IsSameCluster means that the dialer may have joined this node's cluster. Such a dialer is reported only if it is
	// not admitted. If it is admitted, the handshake instead checks whether it knows a later state of this node than
	// this node's data has (positions.go).
	IsSameCluster bool
}

// reportForeignDial calls Config.OnForeignDial if it applies to a dialer.
func (t *Transport) reportForeignDial(c net.Conn, usesTLS bool, local, remote *hello) {
	expectsMember := remote.expectation.Majority > 0 && !remote.class.isGateway()
	if t.cfg.OnForeignDial == nil || !expectsMember {
		return
	}
	d := ForeignDial{
		Address: remote.address, Cluster: remote.cluster, Want: remote.want, Expectation: remote.expectation,
	}
	isRejected := local.status == helloWrongCluster || local.status == helloWrongNode
	switch {
	case isRejected && remote.cluster != local.cluster:
		// Until this node has a cluster, Config.Admit accepts every host, so that the nodes can create one. Its result
		// then proves nothing, and a plaintext dialer is admitted only if it is on this machine.
		host, _ := netip.ParseAddr(remoteHost(c))
		isUnknownHost := local.cluster == 0 && !usesTLS && host.IsValid() && !host.IsLoopback()
		d.IsAdmitted = !isUnknownHost && t.checkTrust(c, usesTLS, 0 /* id */) == nil
	case local.status == helloOK && t.checkTrust(c, usesTLS, remote.self) != nil:
		d.IsSameCluster = true
	default:
		return
	}
	if !d.IsAdmitted {
		d.Address = remoteHost(c)
	}
	t.cfg.OnForeignDial(d)
}
