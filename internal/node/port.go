package node

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync/atomic"

	"unkai/internal/certs"
	"unkai/internal/cluster/membership"
	"unkai/internal/peer"
)

// openPort opens the port for other nodes. Whoever asks before there is a membership is told
// that this node is of no cluster yet.
func (n *Node) openPort(members *atomic.Pointer[membership.Membership]) error {
	cfg := peer.Config{
		Listener: n.servers.peer, Dial: n.cfg.Dial, Self: n.id, Log: n.cfg.Log, MaxGateways: n.cfg.MaxGateways,
		ClusterID: func() uint64 {
			if m := members.Load(); m != nil {
				return m.ClusterID()
			}
			return 0
		},
		MinProtocolVersion: func() uint8 {
			if m := members.Load(); m != nil {
				return m.MinProtocolVersion()
			}
			return 0
		},
	}
	cfg.OnConnChange = func() {
		if p := n.parts.Load(); p != nil && p.Controller != nil {
			p.Controller.NotifyChange()
		}
	}
	err := n.protect(&cfg)
	if err != nil {
		return err
	}
	if n.port, err = peer.Open(cfg); err != nil {
		return fmt.Errorf("open the peer port: %w", err)
	}
	return nil
}

// protect has nodes talk by TLS: with the key that they share, or else with certificates.
func (n *Node) protect(c *peer.Config) error {
	c.AllowPlaintext = n.cfg.TLS.AllowsPlaintext(certs.PortPeers)
	if n.cfg.PeerKeyFile == "" {
		if !n.servers.certs.HasCA() {
			return nil
		}
		var err error
		c.TLS, err = n.servers.certs.PeerConfig()
		c.IsGateway = n.servers.certs.IsGateway
		return err
	}
	text, err := os.ReadFile(n.cfg.PeerKeyFile)
	if err != nil {
		return fmt.Errorf("read the peer key: %w", err)
	}
	if c.TLS, err = peer.SharedKeyTLS(text); err != nil {
		return fmt.Errorf("peer-key: %s: %w", n.cfg.PeerKeyFile, err)
	}
	c.IsGateway, err = peer.NewGatewayKeyVerifier(text)
	return err
}

// peerName is --peer with the name that it was given, for others to look this node up when its
// address has changed; "": it was given an address.
func (n *Node) peerName() string {
	host, _, err := net.SplitHostPort(n.cfg.Peer)
	if _, isAddress := netip.ParseAddr(host); n.servers.peer == nil || err != nil || isAddress == nil || host == "" || host == "localhost" {
		return ""
	}
	_, port, err := net.SplitHostPort(n.servers.peer.Addr().String())
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// peerAddress is where other nodes find this one.
func (n *Node) peerAddress() string {
	if n.servers.peer == nil {
		return n.cfg.Peer
	}
	addr := n.servers.peer.Addr().String()
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	// Listening everywhere is no address; what was configured may be a name.
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		if given, _, err := net.SplitHostPort(n.cfg.Peer); err == nil && given != "" && net.ParseIP(given) == nil {
			return net.JoinHostPort(given, port)
		}
		if own := outwardAddress(); own != "" {
			return net.JoinHostPort(own, port)
		}
	}
	return addr
}

// outwardAddress is an address of this machine that others may reach.
func outwardAddress() string {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	for _, a := range addrs {
		if ip, ok := a.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			return ip.IP.String()
		}
	}
	return ""
}
