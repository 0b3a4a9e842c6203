package memcache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/routes"
	"unkai/internal/server/frontend"
)

func dialExtended(t *testing.T, s *testServer) *client {
	t.Helper()
	c := s.dial(t)
	c.send("extensions on\r\n")
	c.want("OK @1700000000000 0 4 0\r\n")
	return c
}

func TestExtensionsAreOptIn(t *testing.T) {
	s := startServer(t, nil)
	plain, c := s.dial(t), dialExtended(t, s)
	plain.send("mg k v V\r\nmg k T5ms\r\n")
	plain.want(badFlag + "\r\n" + badMetaToken + "\r\n")
	c.send("ms k 1 T1500ms t\r\nx\r\nmg k T@1800000000001\r\nmg k v t V\r\n")
	c.want("HD t@1700000001500\r\nHD\r\nVA 25 t@1800000000001\r\n1 0 @1800000000001 0\r\nx\r\n\r\n")
}

func TestExtensionsReportFailedReads(t *testing.T) {
	s := startServer(t, nil)
	s.handler.mu.Lock()
	s.handler.fail = &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
	s.handler.mu.Unlock()
	c := dialExtended(t, s)
	c.send("mg k v\r\nmn\r\n")
	c.want("SERVER_ERROR not applied: no quorum\r\nMN\r\n")
}

func TestShutdownIsAnnounced(t *testing.T) {
	s := startServer(t, nil)
	c := dialExtended(t, s)
	done := make(chan error)
	go func() { done <- s.Shutdown(t.Context()) }()
	c.want("CLOSING\r\n")
	if err := errors.Join(c.Close(), <-done); err != nil {
		t.Error(err)
	}
}

func TestClusterConfig(t *testing.T) {
	c := startServer(t, func(cfg *frontend.Config) {
		cfg.Routes = func() *routes.Table {
			return &routes.Table{Version: 3, DiscoveryVersion: 12, Nodes: []routes.Node{
				{Host: "db1", IP: "10.0.0.1", Port: 11211, Live: true}, {Port: 11212, Live: true}, {IP: "10.0.0.3", Port: 11211},
			}}
		}
	}).dial(t)
	c.send("config get cluster\r\nroutes 3\r\nconfig get\r\n")
	c.want("CONFIG cluster 0 48\r\n12\n127.0.0.1|127.0.0.1|11212 db1|10.0.0.1|11211\n\r\nEND\r\nHD\r\nERROR\r\n")

	gateway := startServer(t, nil)
	body := "1\n127.0.0.1|" + strings.Replace(gateway.addr, ":", "|", 1) + "\n"
	c = gateway.dial(t)
	c.send("config get cluster\r\nroutes\r\n")
	c.want(fmt.Sprintf("CONFIG cluster 0 %d\r\n%s\r\nEND\r\nEN\r\n", len(body), body))

	c = gateway.dial(t)
	c.send(encodeRequests(frame{op: opGetConfig, key: "cluster", opaque: 5}, frame{op: opGetConfig, key: "other"}))
	c.want(encodeReplies(
		frame{op: opGetConfig, extras: "\x00\x00\x00\x00", value: body, opaque: 5},
		frame{op: opGetConfig, status: keyNotFound, value: "Not found"},
	))
}

// echoLister returns one key that is the query's prefix, with the first condition as its value.
type echoLister struct{ frontend.Lister }

func (echoLister) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	return kv.Page{Next: q.First + 1, Keys: []kv.Listed{{Key: q.Prefixes[0], Item: kv.Item{Value: []byte(q.Where[0]), CAS: 9}}}}, nil
}

func TestList(t *testing.T) {
	c := startServer(t, func(cfg *frontend.Config) { cfg.Lister = echoLister{} }).dial(t)
	for query, want := range map[string]string{
		"prefix=a+b&where=n%3D1&values=1&cursor=4": "KEY YSBi 3 0 0 9\r\nn=1\r\nNEXT 5\r\n",
		"cursor=x": "CLIENT_ERROR invalid query: invalid or repeated parameter cursor\r\n",
	} {
		c.send(fmt.Sprintf("list %d\r\n%s\r\n", len(query), query))
		c.want(want)
	}
}

func FuzzListQuery(f *testing.F) {
	for _, seed := range []string{"", "prefix=a&where=b%3D1&where=c", "limit=99999999999999", "%zz", "values=2", "a;b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if q, err := parseListQuery(text); err == nil && (q.Limit < 0 || len(q.prefix) > kv.MaxKeyLen) {
			t.Errorf("accepted limit %d and a prefix of %d bytes", q.Limit, len(q.prefix))
		}
	})
}
