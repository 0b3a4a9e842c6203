package peer

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A release that raises the feature levels must also raise their protocol versions.
func TestFeatureLevelsMatchProtocolVersions(t *testing.T) {
	oldest := topology.OldestPeerProtocol(topology.MinFeatureLevel)
	newest := topology.OldestPeerProtocol(topology.MaxFeatureLevel)
	if oldest != oldestVersion || newest != newestVersion {
		t.Errorf("the levels require protocols %d to %d, want %d to %d", oldest, newest, oldestVersion, newestVersion)
	}
}

// Once a cluster can no longer roll back, nodes of the earlier release are disconnected and
// rejected.
func TestRaisingMinVersionDisconnectsOldNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(chanListener, 1)
		var minVersion atomic.Uint32
		p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }, MinProtocolVersion: func() uint8 { return uint8(minVersion.Load()) }})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		old := hello{minVersion: 2, maxVersion: oldestVersion, self: 1, bootID: 1}
		connect := func() (net.Conn, hello) {
			c, serverEnd := net.Pipe()
			l <- serverEnd
			if _, err := c.Write(old.appendTo(nil)); err != nil {
				t.Fatal(err)
			}
			h, err := readHello(c)
			if err != nil {
				t.Fatal(err)
			}
			return c, h
		}
		c, h := connect()
		if h.status != helloOK || commonVersion(&h, &old) != oldestVersion {
			t.Fatalf("%+v", h)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = io.Copy(io.Discard, c) // Any error ends the copy
		}()
		sendHeartbeats := func(n int) (err error) {
			for range n {
				time.Sleep(100 * time.Millisecond)
				if _, err = c.Write(appendFrame(nil, &frame{typ: frameHeartbeat})); err != nil {
					break
				}
			}
			return err
		}
		if err := sendHeartbeats(20); err != nil {
			t.Errorf("the old node was disconnected too early: %v", err)
		}
		minVersion.Store(oldestVersion + 1)
		if err := sendHeartbeats(20); err == nil {
			t.Error("the old node is still connected")
		}
		<-ended
		again, h := connect()
		_ = again.Close()
		if h.status != helloWrongVersion {
			t.Errorf("%+v", h)
		}
		if err := handshakeError(h.status, &h, &old); !strings.Contains(err.Error(), "it runs an earlier release") {
			t.Error(err)
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}

// An operator who finishes an upgrade must learn which gateways would be disconnected.
func TestGatewaysOfEarlierReleasesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(chanListener, 3)
		p, err := Open(Config{Listener: l, Self: 2, MaxGateways: 3, ClusterID: func() uint64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		for i, maxVersion := range []uint8{oldestVersion, oldestVersion, newestVersion} {
			c, serverEnd := net.Pipe()
			l <- serverEnd
			h := hello{
				minVersion: oldestVersion, maxVersion: maxVersion, class: classGatewaySmall,
				self: 7 + kv.NodeID(i), bootID: 1,
			}
			if _, err := c.Write(h.appendTo(nil)); err != nil {
				t.Fatal(err)
			}
			if h, err := readHello(c); err != nil || h.status != helloOK {
				t.Fatalf("%+v %v", h, err)
			}
			go func() { _, _ = io.Copy(io.Discard, c) }() // Until the Transport closes
		}
		synctest.Wait()
		const wantOld = 2 * (newestVersion - oldestVersion) // Two releases can have one protocol
		if all, old := len(p.GatewayAddresses()), p.OldGatewayCount(); all != 3 || old != wantOld {
			t.Errorf("of %d gateways %d are of an earlier release", all, old)
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}
