package redis

import (
	"errors"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

func TestCacheNamespacesAllowSeveralKeys(t *testing.T) {
	s := newTestServer(t)
	cache := topology.NamespaceSettings{Evict: true, MaxBytes: 1 << 30}
	top := *s.top.Load()
	top.Namespaces = []topology.Namespace{{Prefix: []byte("@redis:1:"), R: 2, W: 2, NamespaceSettings: cache}, {Prefix: []byte("c:"), R: 2, W: 2, NamespaceSettings: cache}}
	s.setTopology(top, nil)
	c := s.pipe()
	c.Want("MSET c:a 1 c:b 2; MULTI; INCR c:a; SELECT 1; INCR b; EXEC", "*[ :2 +OK :1 ]")
	c.Want("RENAME b a; GET a", `$"1"`)
	for _, request := range []string{"MSET c:a 0 k 0", "MULTI; DEL c:a; GET k; EXEC", "RENAME c:a k", "RENAMENX k c:a", "MSETNX c:x 0 c:y 0", "RPOPLPUSH c:a c:b"} {
		c.Want("SELECT 0; "+request, "-CROSSSLOT...")
	}
	c.Want("MGET c:a k", `*[ $"2" $nil ]`)
}

func TestFailedRenameLeavesAtLeastOneKey(t *testing.T) {
	for _, test := range []struct {
		failing unkai.Kind
		status  unkai.Status
		reply   string
		keys    string
	}{
		{unkai.Get, unkai.Failed, "-MASTERDOWN...", `*[ $"v" $nil ]`},
		{unkai.Set, unkai.Failed, "-MASTERDOWN...", `*[ $"v" $nil ]`},
		{unkai.Set, unkai.InDoubt, "-INDOUBT...", `*[ $"v" $nil ]`},
		{unkai.Delete, unkai.Failed, "-INDOUBT...", `*[ $"v" $"v" ]`},
	} {
		s := newTestServer(t, allowNonAtomic)
		c := s.pipe()
		c.Want("SET old v", "+OK")
		s.setIntercept(func(op *unkai.Op) *unkai.Result {
			if op.Kind != test.failing {
				return nil
			}
			return &unkai.Result{Status: test.status, Err: errors.New("no quorum")}
		})
		c.Want("RENAME old new", test.reply)
		s.intercept.Store(nil)
		c.Want("MGET old new", test.keys)
	}
}

func TestRenameKeepsConcurrentWrite(t *testing.T) {
	s := newTestServer(t, allowNonAtomic)
	s.setIntercept(func(op *unkai.Op) *unkai.Result {
		if op.Kind == unkai.Delete {
			s.apply(&unkai.Op{Kind: unkai.Set, Key: op.Key, Value: []byte("later")})
		}
		return nil
	})
	s.pipe().Want("SET old v; RENAME old new; MGET old new", `*[ $"later" $"v" ]`)
}
