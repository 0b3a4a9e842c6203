package embed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"unkai/client"
	"unkai/internal/node"
)

// Node is a running node. It is safe for concurrent use.
//
// Calls return when their context ends. The exception is a read on a standalone node, which waits
// only for the local disk and always runs to completion.
type Node struct {
	*client.Client
	backend *backend
}

// Open starts a node with its data in dir, and creates the directory if necessary. opts may be nil.
// Only one node at a time can use a directory. The caller must call Close.
//
// A node that joins a cluster serves all keys as soon as Open returns, and receives its share of
// the data in the background. A node that restarts fails calls with client.ErrNotApplied until it
// reaches enough other members.
func Open(dir string, opts *Options) (*Node, error) {
	if opts == nil {
		opts = new(Options)
	}
	if err := opts.validate(); err != nil {
		return nil, err
	}
	return startNode(opts.newConfig(dir), opts)
}

func startNode(cfg node.Config, opts *Options) (*Node, error) {
	ctx, timeout := context.Background(), cmp.Or(opts.OpenTimeout, defaultOpenTimeout)
	if cfg.Peer != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	b := newBackend(cfg.MaxValue)
	cfg.OnStop = b.drainCalls
	var err error
	if b.node, err = node.Start(ctx, cfg); err != nil {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("the node did not start within Options.OpenTimeout (%v): %w",
				timeout, wrapOptionError(err))
		}
		return nil, wrapOptionError(err)
	}
	if size := len(b.node.Topology().Nodes); size > 1 && cfg.Peer == "" {
		noPeerErr := fmt.Errorf("%s belongs to a cluster of %d nodes: set Options.Peer", cfg.DataDir, size)
		return nil, errors.Join(noPeerErr, b.Close())
	}
	return &Node{Client: client.New(b), backend: b}, nil
}

// Close waits for the calls in progress, stops the node, and releases its goroutines, ports, files
// and memory. Later calls return client.ErrNotApplied. If the node has failed, Close returns the
// cause. Close may be called again, also concurrently, and returns the same result.
func (n *Node) Close() error { return n.backend.Close() }

// Done is closed when the node has stopped: after Close, after a failure such as a disk error, or
// after an operator has removed it from its cluster.
func (n *Node) Done() <-chan struct{} { return n.backend.node.Done() }

// Err returns the reason why the node stopped without Close, or nil.
func (n *Node) Err() error { return wrapOptionError(n.backend.node.Err()) }

// ListenAddr returns the address for memcached clients, or "" if Options.Listen is empty.
func (n *Node) ListenAddr() string { return formatAddr(n.backend.node.ClientAddr()) }

// HTTPAddr returns the address of the HTTP API, or "" if Options.HTTP is empty.
func (n *Node) HTTPAddr() string { return formatAddr(n.backend.node.HTTPAddr()) }

// PeerAddr returns the address that other nodes can join, or "" if Options.Peer is empty.
func (n *Node) PeerAddr() string { return n.backend.node.PeerAddr() }

func formatAddr(addr net.Addr) string {
	if addr == nil {
		return ""
	}
	return addr.String()
}
