package redis

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/telemetry/stat"
)

// This file implements INFO and CONFIG GET. Both translate Unkai's statistics and settings to the names
// that Redis uses.

// infoWriter formats the requested sections of INFO.
type infoWriter struct {
	requested [][]byte
	stats     []stat.Line // Of all sections; see stat.InfoSection
	skipping  bool
	text      []byte
}

// startSection writes a title, and the statistics that are declared for that section.
func (w *infoWriter) startSection(title string) {
	w.skipping = len(w.requested) > 0 && !slices.ContainsFunc(w.requested, func(name []byte) bool {
		return slices.Contains([]string{strings.ToLower(title), "all", "default", "everything"}, rediscmd.Keyword(name))
	})
	if w.skipping {
		return
	}
	if len(w.text) > 0 {
		w.text = append(w.text, "\r\n"...)
	}
	w.text = fmt.Appendf(w.text, "# %s\r\n", title)
	for _, line := range w.stats {
		name, isInSection := strings.CutPrefix(line.Name, title+"/")
		switch {
		case !isInSection:
		case title == "Keyspace":
			w.add(name, "keys="+line.Value+",expires=0,avg_ttl=0") // Parsers need all three fields
		default:
			w.add(name, line.Value)
		}
	}
}

// add omits a field whose value is unknown.
func (w *infoWriter) add(name, value string) {
	if !w.skipping && value != "" {
		w.text = fmt.Appendf(w.text, "%s:%s\r\n", name, value)
	}
}

func (w *infoWriter) addInt(name string, value int64) { w.add(name, strconv.FormatInt(value, 10)) }

// loadStats returns a section of memcached's stats command.
func (s *Server) loadStats(section string) map[string]string {
	values := map[string]string{}
	lines, _ := s.frontConfig.Stats(section)
	for _, line := range lines {
		values[line.Name] = line.Value
	}
	return values
}

// RunInfo needs no permission, because libraries use INFO as a health check. It reveals memcached's plain
// stats, the names of refused commands, and the Redis addresses of the Sentinel group.
func (c *conn) RunInfo(args [][]byte) resp.Value {
	c.PublishCounts()
	_, port, _ := net.SplitHostPort(c.NetConn().LocalAddr().String())
	uptime := c.s.front.Uptime()
	w := infoWriter{requested: args[1:]}
	w.stats, _ = c.s.front.ListStats(stat.InfoSection)

	w.startSection("Server")
	w.add("redis_version", rediscmd.Version)
	w.add("unkai_version", c.s.frontConfig.Version)
	w.add("redis_mode", modeStandalone)
	w.addInt("process_id", int64(os.Getpid()))
	w.add("tcp_port", port)
	w.addInt("uptime_in_seconds", int64(uptime.Seconds()))
	w.addInt("uptime_in_days", int64(uptime.Hours()/24))

	w.startSection("Clients")
	w.addInt("blocked_clients", 0)

	w.startSection("Memory")
	w.add("maxmemory_policy", c.describeEviction())

	w.startSection("Persistence")
	w.addInt("loading", 0)

	w.startSection("Stats")

	w.startSection("Replication")
	c.addReplicationInfo(&w)

	w.startSection("Errorstats")
	for _, r := range c.s.front.Refusals() {
		// Monitoring agents accept no field besides the count.
		w.add("errorstat_refused_"+r.Command+"_"+r.Reason, fmt.Sprintf("count=%d", r.Count))
	}

	w.startSection("Cluster")
	w.addInt("cluster_enabled", 0)

	w.startSection("Keyspace")
	return resp.Text(w.text)
}

// describeEviction returns the Redis policy that is closest to that of the selected database.
func (c *conn) describeEviction() string {
	if c.s.Topology().IsEvictable(c.s.addKeyPrefix([]byte(rediskey.Prefix(c.db)))) {
		return "allkeys-lru"
	}
	return "noeviction"
}

// RunConfig handles CONFIG GET for the parameters that tools read when they connect.
func (c *conn) RunConfig(args [][]byte) resp.Value {
	if len(args) < 3 {
		return rediscmd.WrongArity("config|get")
	}
	if parameter := string(args[2]); parameter == "slave-read-only" || parameter == "replica-read-only" {
		// This request identifies StackExchange.Redis, whose earliest releases send no other distinctive one.
		c.library = cmp.Or(c.library, stackExchange)
	}
	appendOnly := "yes"
	if c.s.loadStats("settings")["store"] == "memory" {
		appendOnly = "no"
	}
	var pairs []resp.Value
	var matcher rediscmd.Matcher
	for _, parameter := range []struct{ name, value string }{
		{"appendonly", appendOnly},
		{"databases", strconv.Itoa(rediskey.Databases)},
		{"maxclients", strconv.Itoa(c.s.frontConfig.MaxConns)},
		{"maxmemory", cmp.Or(c.s.loadStats("")["limit_maxbytes"], "0")},
		{"maxmemory-policy", c.describeEviction()},
		{"proto-max-bulk-len", strconv.Itoa(c.s.frontConfig.MaxValueLen)},
		{"save", ""},
		{"timeout", strconv.Itoa(int(c.s.frontConfig.IdleTimeout.Seconds()))},
	} {
		matches := func(pattern []byte) bool {
			return matcher.Matches(bytes.ToLower(pattern), []byte(parameter.name))
		}
		if slices.ContainsFunc(args[2:], matches) {
			pairs = append(pairs, resp.String(parameter.name), resp.String(parameter.value))
		}
	}
	if err := matcher.Err(); err != nil {
		return notApplied(err)
	}
	return resp.Map(pairs...)
}
