package memcache

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// This file implements memcached's "stats" command for the text and binary protocols. It reports the
// counters of the client ports, and frontend.Config.Stats adds those of the node or gateway.

// maxSlabClass is the highest slab class that memcached accepts. All items here are in class 1.
const maxSlabClass = 63

// handleStats replies to the text command "stats [SECTION [ARGUMENT...]]".
func (c *conn) handleStats(request string) {
	name, args := splitStats(request)
	if name == "cachedump" {
		c.handleCachedump(args)
		return
	}
	if err := c.checkStatsPermission(name, args); err != nil {
		c.appendLine("CLIENT_ERROR " + err.Error())
		return
	}
	switch name {
	case "reset":
		c.PublishCounts()
		c.s.ResetStats()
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
			c.Out = append(c.Out, reply...)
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
	if err := c.checkStatsPermission(name, args); err != nil {
		c.appendTextPacket(req, internalError, err.Error())
		return
	}
	var stats []frontend.Stat
	ok := true
	switch name {
	case "reset":
		c.PublishCounts()
		c.s.ResetStats()
	case "detail":
		var reply []byte
		reply, ok = c.handleStatsDetail(args)
		if reply != nil {
			stats = []frontend.Stat{{Name: "detailed", Value: string(reply)}}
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
		c.Out = append(append(c.Out, st.Name...), st.Value...)
	}
	c.appendPacketHeader(req, success, 0, 0, 0, 0)
}

func splitStats(request string) (section string, args []string) {
	if words := strings.Fields(request); len(words) > 0 {
		return words[0], words[1:]
	}
	return "", nil
}

// handleStatsDetail runs "stats detail". The reply is nil for on and off; ok is false for an
// invalid request.
func (c *conn) handleStatsDetail(args []string) (reply []byte, ok bool) {
	switch {
	case len(args) == 0:
		return nil, false
	case args[0] == "dump":
		return c.s.Detail.Dump(c.Grant), true
	case args[0] == "on", args[0] == "off":
		c.s.Detail.Enabled.Store(args[0] == "on")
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
	case class != 1:
		c.appendLine("END")
	default:
		if err := c.dumpKeys(appendCachedumpLine, "END", int(min(limit, math.MaxInt32))); err != nil {
			// Send no error line: libmemcached would treat it as the end of a complete list.
			c.s.LogWarning(c.NetConn(), "stats cachedump failed; closing the connection", "err", err)
		}
	}
}

// appendCachedumpLine appends a line of "stats cachedump". Like memcached, it skips keys that the
// text protocol cannot carry; lru_crawler metadump lists those too.
func appendCachedumpLine(out []byte, entry *kv.Listed) []byte {
	if !frontend.IsValidToken(entry.Key) {
		return out
	}
	return fmt.Appendf(out, "ITEM %s [%d b; %d s]\r\n", entry.Key, entry.Size, entry.Item.Expiry/1000)
}

// statsSection returns the statistics of a section, or false if the section does not exist.
func (c *conn) statsSection(name string) (stats []frontend.Stat, ok bool) {
	switch name {
	case "":
		c.PublishCounts()
		stats = c.s.describeProcess()
	case "sizes", "sizes_disable":
		return []frontend.Stat{{Name: "sizes_status", Value: "disabled"}}, true
	case "sizes_enable":
		return []frontend.Stat{
			{Name: "sizes_status", Value: "error"}, {Name: "sizes_error", Value: "not_supported"},
		}, true
	case "conns":
		return c.s.ConnStats(), true
	case "extstore":
		return nil, true
	case "namespaces":
		return c.listNamespaceStats(), true
	}
	more, ok := c.s.ListStats(name)
	stats = append(stats, more...)
	if name == "settings" {
		detail := "no"
		if c.s.Detail.Enabled.Load() {
			detail = "yes"
		}
		stats = append(stats,
			frontend.Stat{Name: "stat_key_prefix", Value: frontend.PrefixDelimiter},
			frontend.Stat{Name: "detail_enabled", Value: detail})
	}
	return stats, ok || name == ""
}

// protocolVersion is the memcached release whose protocol Unkai implements. Clients derive the
// commands that they may use from it, and some fail on any suffix.
const protocolVersion = "1.6.18"

// describeProcess returns the first lines of the reply to plain "stats".
func (s *server) describeProcess() []frontend.Stat {
	var out []frontend.Stat
	add := func(name string, value any) { out = append(out, frontend.Stat{Name: name, Value: fmt.Sprint(value)}) }
	now := s.cfg.Now()
	add("pid", os.Getpid())
	add("uptime", int64(s.Uptime().Seconds()))
	add("time", now/1000)
	add("version", protocolVersion)
	add("unkai_version", s.cfg.Version)
	add("pointer_size", strconv.IntSize)
	var ru unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &ru) == nil {
		add("rusage_user", fmt.Sprintf("%d.%06d", ru.Utime.Sec, ru.Utime.Usec))
		add("rusage_system", fmt.Sprintf("%d.%06d", ru.Stime.Sec, ru.Stime.Usec))
	}
	add("threads", runtime.GOMAXPROCS(0))
	add("accepting_conns", 1)
	add("listen_disabled_num", 0)
	add("conn_yields", 0)
	return out
}
