package memcache

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"unkai"
)

// maxSlabClass is the highest slab class that memcached accepts. All items here are in class 1.
const maxSlabClass = 63

func (c *conn) handleStats(request string) {
	name, args := splitStats(request)
	if name == "cachedump" {
		c.handleCachedump(args)
		return
	}
	if err := c.checkStats(name, args); err != nil {
		c.appendLine("CLIENT_ERROR " + err.Error())
		return
	}
	switch name {
	case "reset":
		c.resetStats()
		c.appendLine("RESET")
		return
	case "detail":
		reply, ok := c.handleStatsDetail(args)
		switch {
		case !ok:
			c.appendLine("CLIENT_ERROR usage: stats detail on|off|dump")
		case reply == nil:
			c.appendLine("OK")
		default:
			c.out = append(c.out, reply...)
		}
		return
	}
	stats, ok := c.statsSection(name)
	if !ok {
		c.appendLine("ERROR")
		return
	}
	for _, st := range stats {
		c.appendLine("STAT " + oneLine(st.Name) + " " + oneLine(st.Value))
	}
	c.appendLine("END")
}

// handleBinaryStats replies to the stat opcode: one packet per statistic, then an empty one.
func (c *conn) handleBinaryStats(req *request, key string) {
	name, args := splitStats(key)
	if err := c.checkStats(name, args); err != nil {
		c.appendTextPacket(req, internalError, err.Error())
		return
	}
	var stats []Stat
	ok := true
	switch name {
	case "reset":
		c.resetStats()
	case "detail":
		var reply []byte
		if reply, ok = c.handleStatsDetail(args); reply != nil {
			stats = []Stat{{"detailed", string(reply)}}
		}
	default:
		stats, ok = c.statsSection(name)
	}
	if !ok {
		c.appendTextPacket(req, keyNotFound, "")
		return
	}
	for _, st := range stats {
		c.appendPacketHeader(req, success, 0, len(st.Name), len(st.Name)+len(st.Value), 0)
		c.out = append(append(c.out, st.Name...), st.Value...)
	}
	c.appendPacketHeader(req, success, 0, 0, 0, 0)
}

func splitStats(request string) (section string, args []string) {
	if words := strings.Fields(request); len(words) > 0 {
		return words[0], words[1:]
	}
	return "", nil
}

// checkStats returns an error if the client lacks the permission for a stats request.
func (c *conn) checkStats(section string, args []string) error {
	if section == "detail" && len(args) > 0 && args[0] != "dump" {
		section = "reset" // both change the counters that all clients see
	}
	return c.checkStatsPermission(section)
}

// handleStatsDetail runs "stats detail". The reply is nil for on and off; ok is false for an
// invalid request.
func (c *conn) handleStatsDetail(args []string) (reply []byte, ok bool) {
	switch {
	case len(args) == 0:
		return nil, false
	case args[0] == "dump":
		return c.s.detail.dump(c.grant), true
	case args[0] == "on", args[0] == "off":
		c.s.detail.enabled.Store(args[0] == "on")
		return nil, true
	}
	return nil, false
}

// handleCachedump handles "stats cachedump CLASS LIMIT". It lists only readable keys.
func (c *conn) handleCachedump(args []string) {
	if len(args) < 2 {
		c.appendLine("CLIENT_ERROR bad command line")
		return
	}
	class, classErr := strconv.ParseUint(args[0], 10, 32)
	limit, limitErr := strconv.ParseUint(args[1], 10, 32)
	switch {
	case classErr != nil || limitErr != nil:
		c.appendLine(badFormat)
	case class > maxSlabClass:
		c.appendLine("CLIENT_ERROR Illegal slab id")
	case c.s.cfg.Lister == nil:
		c.appendLine("CLIENT_ERROR stats cachedump not allowed")
	case class != 1:
		c.appendLine("END")
	default:
		if err := c.dumpKeys(appendCachedumpLine, "END", int(min(limit, math.MaxInt32))); err != nil {
			// Send no error line: libmemcached would treat it as the end of a complete list.
			c.s.dumpFailureLog.warn(c.s, c.nc, "stats cachedump failed; closing the connection", "err", err)
		}
	}
}

// appendCachedumpLine appends a line of "stats cachedump". Like memcached, it skips keys that the
// text protocol cannot carry; lru_crawler metadump lists those too.
func appendCachedumpLine(out []byte, entry *unkai.Listed) []byte {
	if !isValidToken(entry.Key) {
		return out
	}
	return fmt.Appendf(out, "ITEM %s [%d b; %d s]\r\n", entry.Key, entry.Size, entry.Item.Expiry/1000)
}

func (c *conn) resetStats() {
	c.publishCounts()
	c.s.ResetStats()
	c.s.detail.reset()
}

// statsSection returns the statistics of a section, or false if the section does not exist.
func (c *conn) statsSection(name string) (stats []Stat, ok bool) {
	switch name {
	case "":
		c.publishCounts()
		stats = c.s.generalStats()
	case "sizes", "sizes_disable":
		return []Stat{{"sizes_status", "disabled"}}, true
	case "sizes_enable":
		return []Stat{{"sizes_status", "error"}, {"sizes_error", "not_supported"}}, true
	case "conns":
		return c.s.connStats(), true
	case "extstore":
		return nil, true
	}
	more, ok := c.s.cfg.Stats(name)
	stats = append(stats, more...)
	if name == "settings" {
		detail := "no"
		if c.s.detail.enabled.Load() {
			detail = "yes"
		}
		stats = append(stats, Stat{"stat_key_prefix", prefixDelimiter}, Stat{"detail_enabled", detail})
	}
	return stats, ok || name == ""
}

// connStats lists the open connections, numbered in the order in which they were accepted.
func (s *Server) connStats() (out []Stat) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	slices.SortFunc(conns, func(a, b *conn) int { return cmp.Compare(a.id, b.id) })
	address := func(a net.Addr) string { return a.Network() + ":" + a.String() }
	for _, c := range conns {
		id := strconv.FormatInt(c.id, 10)
		out = append(out, Stat{id + ":addr", address(c.nc.RemoteAddr())}, Stat{id + ":listen_addr", address(c.nc.LocalAddr())})
	}
	return out
}

// protocolVersion is the memcached release whose protocol Unkai implements. Clients derive the
// commands that they may use from it, and some fail on any suffix.
const protocolVersion = "1.6.18"

// generalStats returns the server's part of the reply to plain "stats".
func (s *Server) generalStats() []Stat {
	var out []Stat
	add := func(name string, value any) { out = append(out, Stat{name, fmt.Sprint(value)}) }
	now := s.cfg.Now()
	add("pid", os.Getpid())
	add("uptime", int64(time.Since(s.started).Seconds()))
	add("time", now/1000)
	add("version", protocolVersion)
	add("unkai_version", s.cfg.Version)
	add("pointer_size", 32<<(^uint(0)>>63))
	var ru unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &ru) == nil {
		add("rusage_user", fmt.Sprintf("%d.%06d", ru.Utime.Sec, ru.Utime.Usec))
		add("rusage_system", fmt.Sprintf("%d.%06d", ru.Stime.Sec, ru.Stime.Usec))
	}
	st := s.Stats()
	add("max_connections", s.cfg.MaxConns)
	add("curr_connections", st.OpenConnections)
	add("total_connections", st.TotalConnections)
	add("rejected_connections", st.RejectedConnections)
	add("idle_kicks", st.IdleKicks)
	for _, name := range countNames {
		add(name, st.Commands[name])
	}
	add("bytes_write", st.Commands["bytes_written"]) // Kai's name
	add("threads", runtime.GOMAXPROCS(0))
	add("accepting_conns", 1)
	add("listen_disabled_num", 0)
	add("conn_yields", 0)
	add("unkai_failures", st.Failures)
	add("unkai_failure_closes", st.FailureCloses)
	add("unkai_in_doubt", st.InDoubt)
	add("unkai_no_memory", st.NoMemory)
	return out
}

// OpenConnections returns the number of open client connections.
func (s *Server) OpenConnections() int64 { return s.open.Load() }
