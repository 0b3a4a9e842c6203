package gatewaylink

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

type fakeLister struct{ err error }

func (c fakeLister) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	return kv.Page{Keys: []kv.Listed{{Key: []byte("k\xff"), Hash: 1 << 63, Item: kv.Item{Value: q.Prefixes[0], CAS: 1<<64 - 1}}}, Next: 7}, c.err
}

func (c fakeLister) EstimateCount(context.Context, [][]byte) (kv.Count, error) {
	return kv.Count{Keys: 3, Within: 1}, c.err
}

func TestWatcherListsKeys(t *testing.T) {
	server := func(l Lister) func(*peer.Request) {
		return NewServer(ServerConfig{Lister: func() Lister { return l }}).Serve
	}
	malformed := func(r *peer.Request) { r.Respond([]byte(`{"since":1}`)) }
	busy, invalid := server(fakeLister{errors.New("busy")}), server(fakeLister{kv.ErrQuestion})
	list := func(prefix string, nodes ...func(*peer.Request)) (string, error) {
		w := peertest.New(peertest.Node{})
		watcher := NewWatcher(WatcherConfig{Network: w})
		for i, n := range nodes {
			w.Nodes[kv.NodeID(i+1)], watcher.addrs[kv.NodeID(i+1)] = &peertest.Node{Serve: n}, "somewhere"
		}
		watcher.addrs[99] = "away"
		p, err := watcher.ListPage(t.Context(), &kv.List{Prefixes: [][]byte{[]byte(prefix)}})
		if err != nil {
			return "", err
		}
		if n, err := watcher.EstimateCount(t.Context(), nil); err != nil || n.Keys != 3 || n.Within != 1 {
			t.Errorf("counted: %+v %v", n, err)
		}
		k := p.Keys[0]
		if string(k.Key) != "k\xff" || k.Hash != 1<<63 || k.Item.CAS != 1<<64-1 || p.Next != 7 {
			t.Errorf("%+v", p)
		}
		return string(k.Item.Value), nil
	}
	healthy := server(fakeLister{})
	for range 10 { // in any order
		if got, err := list("x\x00", busy, malformed, healthy, server(nil)); got != "x\x00" || err != nil {
			t.Errorf("%q %v", got, err)
		}
	}
	for want, nodes := range map[string][]func(*peer.Request){
		"no node of the cluster is reachable": nil,
		"unknown format":                      {malformed},
		"starting or stopping":                {server(nil)},
		"busy":                                {busy},
	} {
		if _, err := list("x", nodes...); err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, kv.ErrQuestion) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := list("x", invalid); !errors.Is(err, kv.ErrQuestion) || err.Error() != kv.ErrQuestion.Error() {
		t.Error(err)
	}
	if _, err := list(strings.Repeat("x", kv.MaxKeyLen+1), healthy); !errors.Is(err, kv.ErrQuestion) {
		t.Error(err)
	}
}

// Released gateways send this encoding.
func TestReleasedListRequestIsAccepted(t *testing.T) {
	r := &reply{}
	s := NewServer(ServerConfig{Lister: func() Lister { return fakeLister{} }})
	s.Serve(peer.NewRequest(9, peer.MsgWatch, []byte(`{"list":{"First":9223372036854775808,"Last":0,"Only":[[1,2]],"Prefixes":["eA=="],"Where":["a=1"],"Values":true,"Siblings":true,"Limit":5,"Bytes":6}}`), r))
	s.Close()
	if r.rejected || r.text == "" || r.text[0] != listsVersion {
		t.Errorf("%+v", r)
	}
}

// blockingLister responds to queries, and holds listings until the server closes.
type blockingLister struct{ fakeLister }

func (blockingLister) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	if len(q.Where) == 0 {
		<-ctx.Done()
	}
	return kv.Page{Done: true}, ctx.Err()
}

func TestListingsOfGatewaysDoNotDelayQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(ServerConfig{Lister: func() Lister { return blockingLister{} }})
		defer s.Close()
		for range peer.MaxConcurrent {
			s.Serve(peer.NewRequest(9, peer.MsgWatch, []byte(`{"list":{}}`), &reply{}))
		}
		query := &reply{}
		s.Serve(peer.NewRequest(9, peer.MsgWatch, []byte(`{"list":{"Where":["a=1"]}}`), query))
		synctest.Wait()
		if query.rejected || query.text == "" {
			t.Errorf("the query got %+v", query)
		}
	})
}
