package system

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/bench/internal/load"
)

// Memcached keeps up to 4 GiB in memory, and persists nothing.
var Memcached = newMemcached("-m", "4096")

// Extstore returns memcached with a file for the given gigabytes of values.
func Extstore(keys int, gigabytes float64) *Kind {
	const bytesPerKey = 128 // Every key stays in memory, in addition to the cache of values
	k := newMemcached("-m", strconv.Itoa(cacheMiB+keys*bytesPerKey>>20), "-o", fmt.Sprintf("ext_path=extstore:%dm", 1024+int(gigabytes*1300)))
	// Measure then tolerates missing keys and failed requests.
	k.Evicts = true
	return k
}

func newMemcached(args ...string) *Kind {
	return &Kind{
		Program: "memcached",
		Install: "apt-get install memcached",
		connect: connectMemcached,
		start: func(_ context.Context, s *Server) error {
			return s.startNodes(func(node int) (string, []string) {
				// The empty string means that the process needs no configuration file.
				return "", append([]string{"-u", "root", "-l", s.Addrs[node], "-t", "2"}, args...)
			})
		},
	}
}

func connectMemcached(_ context.Context, s *Server, node int) (load.Client, error) {
	c := memcache.New(s.Addrs[node])
	c.Timeout = s.timeout()
	s.closers = append(s.closers, func() { _ = c.Close() })
	if s.Reconnects {
		defer func() { _ = c.Close() }() // The connection of the ping
	}
	return func(_ context.Context, r load.Request, key string, value []byte) (_ []byte, err error) {
		if s.Reconnects {
			defer func() { _ = c.Close() }() // It closes the idle connection, and the client stays usable
		}
		item := &memcache.Item{Key: key, Value: value, Expiration: int32(r.TTL)}
		switch r.Op {
		case load.Get:
			item, err = c.Get(key)
		case load.Set:
			err = c.Set(item)
		case load.Delete:
			err = c.Delete(key)
		case load.Touch:
			err = c.Touch(key, item.Expiration)
		case load.GetAndTouch:
			item, err = c.GetAndTouch(key, item.Expiration)
		case load.CompareAndSwap:
			if item, err = c.Get(key); err == nil {
				item.Value = value
				err = c.CompareAndSwap(item)
			}
		case load.Lock:
			if err = c.Add(item); err == nil {
				err = c.Delete(key)
			}
		case load.Count:
			if _, err = c.Increment(key, 1); errors.Is(err, memcache.ErrCacheMiss) {
				item.Value = []byte("1")
				err = c.Add(item)
			}
		default:
			err = errors.ErrUnsupported
		}
		if errors.Is(err, memcache.ErrNotStored) {
			return nil, load.ErrConflict
		}
		if err != nil {
			return nil, translateError(err, memcache.ErrCacheMiss, memcache.ErrCASConflict)
		}
		return item.Value, nil
	}, c.Ping()
}

// translateError replaces a library's errors for a miss and a conflict with those of package load.
func translateError(err, miss, conflict error) error {
	switch {
	case errors.Is(err, miss):
		return load.ErrMiss
	case errors.Is(err, conflict):
		return load.ErrConflict
	}
	return err
}
