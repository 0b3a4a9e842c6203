package integration_test

import (
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

const ttlKeys = 30

// storeWithTTL stores ttlKeys keys that expire in 30 minutes.
func storeWithTTL(c *client, prefix string) {
	c.t.Helper()
	for i := range ttlKeys {
		if got := c.roundTrip(fmt.Sprintf("set %s%d 0 1800 1\r\nv\r\n", prefix, i)); got != "STORED" {
			c.t.Fatal(got)
		}
	}
}

// checkTTLs checks that these keys exist and have at most 30 minutes left.
func checkTTLs(c *client, prefix string) {
	c.t.Helper()
	for i := range ttlKeys {
		checkTTL(c.t, c.roundTrip(fmt.Sprintf("mg %s%d t\r\n", prefix, i)))
	}
}

func checkTTL(t *testing.T, reply string) {
	t.Helper()
	if ttl, err := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(reply, "HD t"))); err != nil || ttl < 1200 || ttl > 1802 {
		t.Fatalf("got %q, want a TTL of almost 1800", reply)
	}
}

func TestWrongClockOfOneNodeIsIgnoredAndReported(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, size := range []int{2, 3} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			t.Parallel()
			all := startCluster(t, size-1, withDefaults)
			dir := t.TempDir()
			var system skewedClock
			var log syncBuffer
			startLast := func() *node.Node {
				return startWith(t, func(c *node.Config) {
					c.DataDir, c.Store, c.Now, c.Log = dir, node.StoreDisk, system.now, slog.New(slog.NewTextHandler(&log, nil))
				}, all[0].PeerAddr())
			}
			last := startLast()
			awaitSettled(t, size, append(all, last)...)
			storeWithTTL(dial(t, all[0]), "old")
			if got := dial(t, all[0]).roundTrip("flush_all 1800\r\n"); got != "OK" {
				t.Fatal(got)
			}
			check := func(direction string) {
				t.Helper()
				checkTTLs(dial(t, last), "old")
				storeWithTTL(dial(t, last), "new")
				checkTTLs(dial(t, all[0]), "new")
				awaitStatus(t, last, func(s *api.Status) bool { return strings.Contains(s.Problem, direction) })
				awaitStatus(t, all[0], func(s *api.Status) bool {
					return strings.Contains(s.Problem, last.ID().String()) && strings.Contains(s.Problem, direction)
				})
				checkTTLs(dial(t, last), "old")
			}

			stop(t, last)
			system.set(time.Hour)
			last = startLast()
			awaitSettled(t, size, append(all, last)...)
			check("ahead of")
			if log.count("system clock differs from the cluster time") == 0 {
				t.Error("the skew is not logged")
			}
			system.set(-time.Hour)
			check("behind")
			if text := fetchMetrics(t, last.HTTPAddr().String()); !strings.Contains(text, "unkai_clock_offset_seconds -3") {
				t.Errorf("the metrics lack the offset:\n%s", text)
			}
			system.set(0)
			for _, n := range append(all, last) {
				awaitStatus(t, n, func(s *api.Status) bool { return s.Problem == "" })
			}
		})
	}
}

// The jump may be a mistake, so no key expires. It may also follow a pause, so a restart must not shorten later TTLs.
func TestSingleNodeIgnoresAClockJump(t *testing.T) {
	t.Parallel()
	var system skewedClock
	cfg := testConfig(t, node.StoreDisk)
	cfg.Now = system.now
	n := start(t, cfg)
	c, gateway := dial(t, n), dialAddr(t, startGateway(t, n, "").ClientAddr())
	storeWithTTL(c, "before")
	system.set(time.Hour)
	pollUntil(t, "the node and the gateway have noticed the jump", func() bool {
		gateway.roundTrip("set probe 0 60 1\r\nv\r\n")
		return len(gateway.roundTrip("mg probe t\r\n")) >= len("HD t3600")
	})
	awaitStatus(t, n, func(s *api.Status) bool { return strings.Contains(s.Problem, "restart the node") })
	checkTTLs(c, "before")
	storeWithTTL(c, "node")
	storeWithTTL(gateway, "gateway")

	stop(t, n)
	c = dial(t, start(t, cfg))
	checkTTLs(c, "node")
	checkTTLs(c, "gateway")
}

func TestWrongClockJumpOfSingleNodeDeletesNoKey(t *testing.T) {
	t.Parallel()
	var system skewedClock
	cfg := testConfig(t, node.StoreDisk)
	cfg.Now = system.now
	enableRedis(&cfg)
	cfg.Redis.NonAtomic = true
	n := start(t, cfg)
	r := dialRedis(t, n)
	for _, key := range []string{"string", "ended"} {
		r.Do("SET", key, "v")
	}
	r.Do("HSET", "hash", "f", "v")
	r.Do("SET", "old", "v", "EX", "1800")
	system.set(time.Hour)
	pollUntil(t, "TTLs count from the system clock", func() bool {
		r.Do("SET", "probe", "v", "EX", "60")
		return len(r.Do("TTL", "probe")) >= len(":3600")
	})

	in30Minutes := fmt.Sprint(time.Now().Unix() + 1800)
	r.Do("EXPIREAT", "string", in30Minutes)
	r.Do("EXPIREAT", "hash", in30Minutes, "NX")
	r.Do("SET", "set", "v", "EXAT", in30Minutes, "GET")
	r.Do("RENAME", "old", "renamed")
	c := dial(t, n)
	for _, key := range []string{"string", "hash", "set", "renamed"} {
		if got := r.Do("TTL", key); len(got) != len(":1800") || !strings.HasPrefix(got, ":1") {
			t.Errorf("%s: got the TTL %q, want about 1800", key, got)
		}
	}
	checkTTL(t, c.roundTrip("mg string t\r\n"))
	r.Do("EXPIRE", "ended", "0")
	if got := r.Do("EXISTS", "ended"); got != ":0" {
		t.Errorf("EXISTS returned %q after a TTL of 0", got)
	}
}

// The gateway's system clock is correct here. It is the one that disagrees with the cluster.
func TestGatewayUsesTheClusterTime(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, offset := range []time.Duration{time.Hour, -time.Hour} {
		var system skewedClock
		system.set(offset)
		n := startWith(t, func(c *node.Config) { c.Now = system.now })
		g := startGateway(t, n, "")
		gateway, direct := dialGateway(t, g), dial(t, n)
		gateway("set k 0 1800 1\r\nv\r\n", "STORED\r\n")
		checkTTL(t, direct.roundTrip("mg k t\r\n"))
		checkTTL(t, gateway("mg k t\r\n", "\r\n"))
		if text := fetchMetrics(t, g.HTTPAddr().String()); strings.Contains(text, "unkai_clock_offset_seconds 0") || !strings.Contains(text, "unkai_clock_verified 1") {
			t.Errorf("the metrics lack the offset:\n%s", text)
		}
		gateway("flush_all\r\n", "OK\r\n")
		if got := direct.get("k"); got != "" {
			t.Errorf("got %q after flush_all", got)
		}
	}
}

func TestIsolatedNodeServesAlwaysWritableKeysAfterAClockJump(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	var system skewedClock
	writable := func(c *node.Config) { c.R, c.W = 1, 1 }
	n := startWith(t, func(c *node.Config) { writable(c); c.Now = system.now })
	others := []*node.Node{startWith(t, writable, n.PeerAddr()), startWith(t, writable, n.PeerAddr())}
	awaitSettled(t, 3, append(others, n)...)
	for _, other := range others {
		stop(t, other)
	}
	c := dial(t, n)
	storeWithTTL(c, "k")
	system.set(time.Hour)
	awaitStatus(t, n, func(s *api.Status) bool { return strings.Contains(s.Problem, "ahead of") })
	checkTTLs(c, "k")
	if got := c.roundTrip("set short 0 1 1\r\nv\r\n"); got != "STORED" {
		t.Fatal(got)
	}
	awaitStatus(t, n, func(*api.Status) bool { return c.get("short") == "" })
}

func TestSmallClockOffsetDoesNotShortenLocks(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var system skewedClock
		system.set(450 * time.Millisecond)
		all := startCluster(t, 2, withDefaults)
		all = append(all, startWith(t, func(c *node.Config) { c.Now = system.now }, all[0].PeerAddr()))
		awaitSettled(t, 3, all...)
		c := dial(t, all[0])
		for i := range 12 {
			acquire := fmt.Sprintf("add lock%d 0 1 1\r\nx\r\n", i)
			first := c.roundTrip(acquire)
			time.Sleep(900 * time.Millisecond)
			if second := c.roundTrip(acquire); first != "STORED" || second != "NOT_STORED" {
				t.Errorf("lock %d: got %s and then %s", i, first, second)
			}
		}
	})
}
