package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"unkai/bench/internal/load"
)

// Valkey is a primary with replicas, all with appendfsync always. Its clients use the primary, and
// wait until one replica has received each write. With Config.Failover, sentinels fail over after a second.
var Valkey = &Kind{
	Program:    "valkey-server",
	Install:    "micromamba install -c conda-forge valkey-server",
	start:      startValkey,
	connect:    connectRedis,
	findLeader: findPrimary,
}

// UnreplicatedValkey is a set of independent servers with appendfsync always.
var UnreplicatedValkey = &Kind{
	Program: Valkey.Program,
	Install: Valkey.Install,
	start: func(_ context.Context, s *Server) error {
		return s.startNodes(func(node int) (string, []string) { return "", valkeyArgs(s.Addrs[node]) })
	},
	connect: func(ctx context.Context, s *Server, node int) (load.Client, error) {
		// connectPort presents the node to connectRedis as a single server, so the client sends no WAIT.
		return s.connectPort(ctx, s.Addrs[node], connectRedis)
	},
}

// SentinelMaster is the name by which the sentinels know Valkey's primary.
const SentinelMaster = "peers"

// Kvrocks is one node that fsyncs each write.
var Kvrocks = &Kind{
	Program: "kvrocks",
	Install: "micromamba install -c conda-forge kvrocks",
	start:   startKvrocks,
	connect: connectRedis,
}

func startKvrocks(_ context.Context, s *Server) error {
	return s.startNodes(func(node int) (string, []string) {
		ip, port, _ := strings.Cut(s.Addrs[node], ":")
		return "", []string{
			"--bind", ip, "--port", port, "--dir", s.NodeDir(node),
			"--workers", "64", // A worker blocks on the disk, so the default of 8 is much slower
			"--rocksdb.write_options.sync", "yes", "--rocksdb.block_cache_size", strconv.Itoa(cacheMiB),
			"--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0", // No archive of logs
		}
	})
}

func valkeyArgs(addr string) []string {
	ip, port, _ := strings.Cut(addr, ":")
	return []string{
		"--bind", ip, "--port", port, "--protected-mode", "no", "--replica-announce-ip", ip, "--save", "",
		"--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0",
	}
}

func startValkey(ctx context.Context, s *Server) error {
	primaryIP, primaryPort, _ := strings.Cut(s.Addrs[0], ":")
	err := s.startNodes(func(node int) (string, []string) {
		args := valkeyArgs(s.Addrs[node])
		if node > 0 {
			args = append(args, "--replicaof", primaryIP, primaryPort)
		}
		return "", args
	})
	if err == nil {
		err = s.waitForNodes(ctx, "the replicas follow", func(ctx context.Context, _ int) error {
			return checkInfo(ctx, s.Addrs[0], "state=online", s.Nodes-1)
		})
	}
	if err != nil || !s.Failover {
		return err
	}
	err = s.startNodes(func(node int) (string, []string) {
		ip, port, _ := strings.Cut(s.Admin[node], ":")
		return fmt.Sprintf(`bind %[1]s
port %[2]s
sentinel announce-ip %[1]s
sentinel monitor %[3]s %[4]s %[5]s 2
sentinel down-after-milliseconds %[3]s 1000
sentinel failover-timeout %[3]s 5000
`, ip, port, SentinelMaster, primaryIP, primaryPort), []string{"config", "--sentinel"}
	})
	if err != nil {
		return err
	}
	return s.waitForNodes(ctx, "the sentinels know all processes", func(ctx context.Context, node int) error {
		return checkInfo(ctx, s.Admin[node], fmt.Sprintf("status=ok,address=%s,slaves=%d,sentinels=%d", s.Addrs[0], s.Nodes-1, s.Nodes), 1)
	})
}

// checkInfo returns an error unless text occurs n times in the INFO of a server or sentinel.
func checkInfo(ctx context.Context, addr, text string, n int) error {
	c, err := rueidis.NewClient(redisOptions(addr))
	if err != nil {
		return err
	}
	defer c.Close()
	info, err := c.Do(ctx, c.B().Info().Build()).ToString()
	if got := strings.Count(info, text); err == nil && got != n {
		return fmt.Errorf("INFO contains %q %d times instead of %d", text, got, n)
	}
	return err
}

func findPrimary(ctx context.Context, s *Server) (node int, err error) {
	for node, addr := range s.Addrs {
		if err = checkInfo(ctx, addr, "role:master", 1); err == nil {
			return node, nil
		}
	}
	return 0, err
}

// redisOptions configures a client with one connection and no cache.
func redisOptions(addrs ...string) rueidis.ClientOption {
	return rueidis.ClientOption{InitAddress: addrs, ForceSingleClient: true, DisableCache: true, PipelineMultiplex: -1}
}

func connectRedis(_ context.Context, s *Server, _ int) (load.Client, error) {
	options := redisOptions(s.Addrs[0])
	if s.Failover {
		options = redisOptions(s.Admin...)
		options.Sentinel.MasterSet = SentinelMaster
	}
	options.ConnWriteTimeout = s.timeout()
	c, err := rueidis.NewClient(options)
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, c.Close)
	return func(ctx context.Context, r load.Request, key string, value []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, s.timeout())
		defer cancel()
		response, err := sendRedis(ctx, s, c, r, key, rueidis.BinaryString(value))
		if err == nil && response.IsString() {
			return response.AsBytes()
		}
		if err == nil && response.IsInt64() {
			if changed, _ := response.AsInt64(); changed == 0 {
				err = load.ErrMiss
			}
		}
		return nil, translateError(err, rueidis.Nil /* miss */, load.ErrConflict /* conflict */)
	}, nil
}

const (
	releaseScript = `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0`
	countScript   = `local n = redis.call("INCR", KEYS[1]) if n == 1 then redis.call("EXPIRE", KEYS[1], ARGV[1]) end return n`
)

func sendRedis(ctx context.Context, s *Server, c rueidis.Client, r load.Request, key, value string) (response rueidis.RedisMessage, err error) {
	switch b, ttl := c.B(), int64(r.TTL); r.Op {
	case load.Get:
		return c.Do(ctx, b.Get().Key(key).Build()).ToMessage()
	case load.Set:
		if ttl > 0 {
			return writeRedis(ctx, s, c, b.Set().Key(key).Value(value).ExSeconds(ttl).Build())
		}
		return writeRedis(ctx, s, c, b.Set().Key(key).Value(value).Build())
	case load.Delete:
		return writeRedis(ctx, s, c, b.Del().Key(key).Build())
	case load.Touch:
		return writeRedis(ctx, s, c, b.Expire().Key(key).Seconds(ttl).Build())
	case load.GetAndTouch:
		return writeRedis(ctx, s, c, b.Getex().Key(key).ExSeconds(ttl).Build())
	case load.CompareAndSwap: // The connection has no other user, so WATCH is safe
		read := c.DoMulti(ctx, b.Watch().Key(key).Build(), b.Get().Key(key).Build())
		if err := cmp.Or(read[0].Error(), read[1].Error()); err != nil {
			return response, err
		}
		response, err = writeRedis(ctx, s, c, b.Multi().Build(), b.Set().Key(key).Value(value).Build(), b.Exec().Build())
		if rueidis.IsRedisNil(err) {
			err = load.ErrConflict
		}
		return response, err
	case load.Lock:
		response, err = writeRedis(ctx, s, c, b.Set().Key(key).Value(value).Nx().ExSeconds(ttl).Build())
		if err != nil {
			return response, translateError(err, load.ErrMiss /* miss */, rueidis.Nil /* conflict */)
		}
		return writeRedis(ctx, s, c, b.Eval().Script(releaseScript).Numkeys(1).Key(key).Arg(value).Build())
	case load.Count:
		return writeRedis(ctx, s, c, b.Eval().Script(countScript).Numkeys(1).Key(key).Arg(strconv.Itoa(r.TTL)).Build())
	default:
		return response, errors.ErrUnsupported
	}
}

// writeRedis pipelines commands, followed by WAIT if there are replicas. It returns the response to
// the last command.
func writeRedis(ctx context.Context, s *Server, c rueidis.Client, commands ...rueidis.Completed) (rueidis.RedisMessage, error) {
	last := len(commands) - 1
	if s.Nodes == 1 {
		return c.DoMulti(ctx, commands...)[last].ToMessage()
	}
	// The library would send a command that it knows to be blocking on another connection.
	responses := c.DoMulti(ctx, append(commands, c.B().Arbitrary("WAIT", "1", "0").Build())...)
	response, err := responses[last].ToMessage()
	return response, cmp.Or(responses[last+1].Error(), err)
}
