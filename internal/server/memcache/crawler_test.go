package memcache

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// fakeLister lists one key per page.
type fakeLister struct {
	keys   []string
	failAt string // Listing fails at this key
}

func (l *fakeLister) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	for i := int(q.First); i < len(l.keys); i++ {
		key := []byte(l.keys[i])
		if l.keys[i] == l.failAt {
			return kv.Page{}, errors.New("no\nquorum")
		}
		if len(q.Prefixes) > 0 && !slices.ContainsFunc(q.Prefixes, func(p []byte) bool { return bytes.HasPrefix(key, p) }) {
			continue
		}
		return kv.Page{Keys: []kv.Listed{{Key: key, Item: kv.Item{CAS: 7, Expiry: int64(i) * 5000}, Size: 3}}, Next: uint64(i + 1)}, nil
	}
	return kv.Page{Done: true}, nil
}

func (*fakeLister) EstimateCount(context.Context, [][]byte) (kv.Count, error) {
	return kv.Count{}, nil
}

func TestLRUCrawlerListsKeys(t *testing.T) {
	lister := &fakeLister{keys: []string{"cart:7", "a%b", "with space", "\xff"}}
	c := startServer(t, func(c *frontend.Config) { c.Lister = lister }).dial(t)
	c.send("lru_crawler metadump all\r\nmn\r\n")
	c.want("key=cart%3A7 exp=-1 la=0 cas=7 fetch=no cls=1 size=9\nkey=a%25b exp=5 la=0 cas=7 fetch=no cls=1 size=6\n" +
		"key=with%20space exp=10 la=0 cas=7 fetch=no cls=1 size=13\nkey=%FF exp=15 la=0 cas=7 fetch=no cls=1 size=4\nEND\r\nMN\r\n")
	c.send("lru_crawler mgdump hash\r\n")
	c.want("mg cart:7\r\nmg a%b\r\nmg d2l0aCBzcGFjZQ== b\r\nmg \xff\r\nEN\r\n")
	c.send("lru_crawler metadump\r\nlru_crawler metadump 99\r\nlru_crawler enable\r\nlru_crawler crawl all\r\nlru_crawler\r\n")
	c.want("ERROR\r\nBADCLASS invalid class id\r\nOK\r\nOK\r\nERROR\r\n")
	lister.failAt = "a%b" // A partial list must not look complete
	c.send("lru_crawler mgdump all\r\nmn\r\n")
	c.wantThenEOF("mg cart:7\r\nSERVER_ERROR no quorum\r\n")
}

func TestLRUCrawlerListsOnlyReadableKeys(t *testing.T) {
	h, p := startAuthServer(t, func(c *frontend.Config) { c.Lister = &fakeLister{keys: []string{"cart:7", "stock:1", "cart:8"}} })
	p.setUser("watch", "word", access.Monitor)
	for name, want := range map[string]string{
		"app word":   "mg cart:7\r\nmg cart:8\r\nEN\r\n",
		"ops secret": "mg cart:7\r\nmg stock:1\r\nmg cart:8\r\nEN\r\n",
		"watch word": "CLIENT_ERROR user watch may not read\r\n",
	} {
		c := h.dial(t)
		user, password, _ := bytes.Cut([]byte(name), []byte(" "))
		c.send(login(string(user), string(password)))
		c.want("STORED\r\n")
		c.send("lru_crawler mgdump all\r\n")
		c.want(want)
	}
}
