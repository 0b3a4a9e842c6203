package netclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"unkai/internal/api/clusterid"
)

// This file finds out what the server of a new connection supports, and checks that it belongs to the client's cluster.

// ErrOtherCluster means that a server does not belong to the cluster that the client first reached.
var ErrOtherCluster = errors.New("the server belongs to another cluster")

var errUnidentified = errors.New("the server does not identify itself as a node of the cluster")

// notUnkai is the fingerprint that the client assigns to every memcached server other than Unkai. It matches no
// cluster, because a cluster's fingerprint is always odd.
const notUnkai = 2

// ClusterPin remembers the first cluster that a client reaches. The zero value is ready for use.
type ClusterPin struct{ first atomic.Pointer[pinnedCluster] }

type pinnedCluster struct {
	fingerprint uint64
	addr        string
}

// Check returns ErrOtherCluster unless the server at addr belongs to the pinned cluster. It accepts
// the fingerprint 0, which means unknown.
func (p *ClusterPin) Check(addr string, fingerprint uint64) error {
	if p == nil || fingerprint == 0 {
		return nil
	}
	p.first.CompareAndSwap(nil, &pinnedCluster{fingerprint, addr})
	if first := p.first.Load(); first.fingerprint != fingerprint {
		return fmt.Errorf(
			"%w than the one first reached at %s; check the addresses, and whether a node restarted without its data",
			ErrOtherCluster, first.addr)
	}
	return nil
}

// connect opens an authenticated connection. After several wrong passwords, a server refuses further logins without
// checking them (errLoginDeferred). That error would hide the real cause, so connect returns the earlier rejection.
func (n *node) connect(ctx context.Context) (net.Conn, error) {
	nc, err := n.client.cfg.connect(ctx, n.addr, n.checkBeforeLogin)
	switch {
	case err == nil:
		n.client.loginRejection.Store(nil)
	case errors.Is(err, ErrAuth):
		n.client.loginRejection.Store(&err)
	case errors.Is(err, errLoginDeferred):
		if rejection := n.client.loginRejection.Load(); rejection != nil {
			return nil, *rejection
		}
	}
	return nc, err
}

// checkBeforeLogin decides whether a server may receive the password. Every node sends a fingerprint.
func (n *node) checkBeforeLogin(fingerprint uint64) error {
	if n.isDiscovered && fingerprint == 0 {
		return errUnidentified
	}
	return n.client.cfg.Cluster.Check(n.addr, fingerprint)
}

// acceptServer checks the server of a new connection. Any address can lead to an unrelated server:
// behind address translation, after it was reassigned, or after its node lost its data.
func (n *node) acceptServer(server serverInfo) error {
	if err := n.client.cfg.Cluster.Check(n.addr, server.cluster); err != nil {
		return err
	}
	if n.isDiscovered && !server.isNode { // A gateway may add a prefix to keys
		return errUnidentified
	}
	return nil
}

// runHandshake enables the extensions if the server has them, and sets r.server.
func runHandshake(nc net.Conn, r *replyReader) error {
	if err := nc.SetDeadline(time.Now().Add(connectTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(nc, "extensions on\r\n"); err != nil {
		return err
	}
	line, err := r.readLine()
	_, lacksExtensions := errors.AsType[*ServerError](err)
	switch {
	case lacksExtensions:
		r.server, err = fetchStats(nc, r)
	case err == nil:
		r.server, err = parseHandshake(line)
	case errors.Is(err, io.EOF):
		err = fmt.Errorf("%w; check the address and the TLS settings", err)
	}
	if err != nil {
		return err
	}
	return nc.SetDeadline(time.Time{})
}

// fetchStats reads the clock of a server that lacks the extensions, and therefore is not Unkai.
func fetchStats(nc net.Conn, r *replyReader) (serverInfo, error) {
	if _, err := io.WriteString(nc, "stats\r\n"); err != nil {
		return serverInfo{}, err
	}
	stats, err := r.readStats()
	if IsConnectionError(err) { // A server may refuse stats
		return serverInfo{}, err
	}
	s := serverInfo{cluster: notUnkai}
	if seconds, err := strconv.ParseUint(stats["time"], 10, 40); err == nil {
		s.time, s.readAt = int64(seconds)*1000, time.Now()
	}
	return s, nil
}

// parseHandshake parses "OK TIME CLUSTER_ID REVISION FINGERPRINT".
func parseHandshake(line []byte) (serverInfo, error) {
	f := bytes.Fields(line)
	if len(f) < 5 || string(f[0]) != "OK" {
		return serverInfo{}, unexpectedReplyError(line)
	}
	var p numberParser
	s := serverInfo{extended: true, time: p.parseTime(f[1]), readAt: time.Now()}
	s.cluster = p.parseUint(f[4], 64)
	if id := p.parseUint(f[2], 64); id != 0 { // A gateway sends 0 as the cluster ID
		s.isNode = true
		s.cluster = clusterid.Fingerprint(id)
	}
	if p.failed {
		return serverInfo{}, unexpectedReplyError(line)
	}
	return s, nil
}
