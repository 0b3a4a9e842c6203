package sentinel

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// command is a command of the Sentinel port. Clients use these commands only to find the master and its replicas.
// The replies imitate Redis Sentinel's, and are built from the Directory's current view (view.go). Fields without a
// meaning in Unkai are constants.
type command struct {
	minLen int // The minimum number of arguments, including the command's name
	handle func(c *conn, args [][]byte)
}

var commands = map[string]command{
	"auth":         {2, replyWith((*conn).RunAuth)},
	"client":       {2, replyWith((*conn).RunClient)},
	"hello":        {1, replyWith((*conn).RunHello)},
	"info":         {1, replyWith((*conn).runInfo)},
	"ping":         {1, replyWith((*conn).runPing)},
	"psubscribe":   {2, (*conn).handleSubscribe},
	"punsubscribe": {1, (*conn).handleUnsubscribe},
	"quit":         {1, replyWith((*conn).RunQuit)},
	"role":         {1, replyWith((*conn).runRole)},
	"sentinel":     {2, (*conn).handleSentinel},
	"subscribe":    {2, (*conn).handleSubscribe},
	"unsubscribe":  {1, (*conn).handleUnsubscribe},
}

func replyWith(run func(*conn, [][]byte) resp.Value) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) { c.addReply(run(c, args)) }
}

func (c *conn) dispatch(args [][]byte) {
	name := rediscmd.Keyword(args[0])
	cmd, ok := commands[name]
	switch {
	case !ok:
		c.addReply(resp.Error(fmt.Sprintf(
			"ERR unknown command '%.128s'; this is a Sentinel port, so configure the client for Sentinel",
			args[0])))
	case len(args) < cmd.minLen:
		c.addReply(rediscmd.WrongArity(name))
	default:
		cmd.handle(c, args)
	}
}

func (c *conn) runPing(args [][]byte) resp.Value {
	switch {
	case len(args) > 2:
		return rediscmd.WrongArity("ping")
	case len(c.subscriptions) > 0 && c.Version() == resp.RESP2: // A subscriber gets "pong" and its message, or ""
		return resp.Array(resp.String("pong"), resp.Bulk(append(args, nil)[1]))
	case len(args) == 2:
		return resp.Bulk(args[1])
	}
	return resp.Status("PONG")
}

func (c *conn) runRole([][]byte) resp.Value {
	return resp.Array(resp.String("sentinel"), resp.Array(resp.String(c.directory.cfg.Name)))
}

// runInfo returns both sections, whichever the client has requested.
func (c *conn) runInfo([][]byte) resp.Value {
	v := c.directory.refreshView()
	status := "odown" // Redis's "objectively down"
	if v.hasMaster() {
		status = "ok"
	}
	return resp.Text([]byte(strings.Join([]string{
		"# Server",
		"redis_version:" + rediscmd.Version,
		"unkai_version:" + c.front.Config().Version,
		"redis_mode:sentinel",
		"run_id:" + formatRunID(c.directory.cfg.Self),
		fmt.Sprintf("uptime_in_seconds:%d", int64(c.front.Uptime().Seconds())),
		"",
		"# Sentinel",
		"sentinel_masters:1",
		"sentinel_tilt:0",
		fmt.Sprintf("master0:name=%s,status=%s,address=%s,slaves=%d,sentinels=%d",
			c.directory.cfg.Name, status, net.JoinHostPort(c.ResolveAddress(v.master.Redis)),
			len(v.listReplicas()), 1+len(v.others)),
		"",
	}, "\r\n")))
}

// query is a subcommand of SENTINEL.
type query struct {
	// unknownName is the reply to another master name. It is nil if the query takes no name.
	unknownName *resp.Value
	run         func(c *conn, v view) resp.Value
}

var noSuchMaster = resp.Error("ERR No such master with that name")

// queries includes Valkey's synonyms.
var queries = map[string]query{
	"ckquorum": {&noSuchMaster, func(*conn, view) resp.Value {
		return resp.Status("OK the members of the cluster can agree on a failover")
	}},
	"get-master-addr-by-name":  {&resp.NullArray, (*conn).locateMaster},
	"get-primary-addr-by-name": {&resp.NullArray, (*conn).locateMaster},
	"master":                   {&noSuchMaster, (*conn).describeMaster},
	"masters":                  {nil, (*conn).listMasters},
	"myid": {
		nil, func(c *conn, _ view) resp.Value { return resp.String(formatRunID(c.directory.cfg.Self)) },
	},
	"primaries": {nil, (*conn).listMasters},
	"primary":   {&noSuchMaster, (*conn).describeMaster},
	"replicas":  {&noSuchMaster, (*conn).listReplicas},
	"sentinels": {&noSuchMaster, (*conn).listSentinels},
	"slaves":    {&noSuchMaster, (*conn).listReplicas},
}

func (c *conn) handleSentinel(args [][]byte) {
	name := rediscmd.Keyword(args[1])
	q, ok := queries[name]
	takesName := q.unknownName != nil
	v := c.awaitView()
	switch {
	case !ok:
		c.RecordRefusal("sentinel|"+frontend.OtherCommand, "unknown_command",
			"the Sentinel port serves only discovery; see docs/CONNECTING.md")
		c.addReply(resp.Error(fmt.Sprintf("ERR unknown subcommand '%.128s'", args[1])))
	case len(args) > 3 || takesName != (len(args) == 3):
		c.addReply(rediscmd.WrongArity("sentinel|" + name))
	case takesName && string(args[2]) != c.directory.cfg.Name:
		if name != "sentinels" { // StackExchange.Redis sends this with a wrong name after +sentinel
			c.RecordRefusal("sentinel|"+name, "unknown_master",
				"set --sentinel-name to the master name that the client uses")
		}
		c.addReply(*q.unknownName)
	case !v.hasMaster():
		c.Abort() // The port is about to close, and the client must try its next sentinel
	default:
		c.addReply(q.run(c, v))
	}
}

// awaitView returns the current view. If the master is down, it first waits briefly for the sentinels to agree on
// another. It waits at most once per call of ProcessBatch, and not during a drain.
func (c *conn) awaitView() view {
	if c.hasWaited || c.IsDraining() {
		return c.directory.refreshView()
	}
	c.hasWaited = true
	return c.directory.awaitAgreement()
}

func (c *conn) locateMaster(v view) resp.Value {
	c.reported = v
	return resp.Array(toStrings(c.ResolveAddress(v.master.Redis))...)
}

func (c *conn) listMasters(v view) resp.Value { return resp.Array(c.describeMaster(v)) }

func (c *conn) describeMaster(v view) resp.Value {
	host, port := c.ResolveAddress(v.master.Redis)
	return resp.Map(toStrings(
		"name", v.master.Name,
		"ip", host,
		"port", port,
		"runid", formatRunID(v.master.node),
		"flags", "master",
		"role-reported", "master",
		"config-epoch", "0",
		"num-slaves", strconv.Itoa(len(v.listReplicas())),
		"num-other-sentinels", strconv.Itoa(len(v.others)),
		"quorum", strconv.Itoa(len(v.listMembers())/2+1),
	)...)
}

func (c *conn) listReplicas(v view) resp.Value {
	masterHost, masterPort := c.ResolveAddress(v.master.Redis)
	var entries []resp.Value
	for _, replica := range v.listReplicas() {
		host, port := c.ResolveAddress(replica.Redis)
		flags, link := "slave", "ok"
		if !replica.servesClients() {
			flags, link = "s_down,slave,disconnected", "err"
		}
		entries = append(entries, resp.Map(toStrings(
			"name", net.JoinHostPort(host, port),
			"ip", host,
			"port", port,
			"runid", formatRunID(replica.node),
			"flags", flags,
			"role-reported", "slave",
			"master-link-status", link,
			"master-host", masterHost,
			"master-port", masterPort,
			"slave-priority", "100",
			"slave-repl-offset", "0",
		)...))
	}
	return resp.Array(entries...)
}

// listSentinels includes those that are down, because some clients replace their own list with this one.
func (c *conn) listSentinels(v view) resp.Value {
	var entries []resp.Value
	for _, other := range v.others {
		host, port := c.ResolveAddress(other.Sentinel)
		flags := "sentinel"
		if !other.isUp() {
			flags = "s_down,sentinel,disconnected"
		}
		id := formatRunID(other.node)
		fields := toStrings("name", id, "ip", host, "port", port, "runid", id, "flags", flags)
		entries = append(entries, resp.Map(fields...))
	}
	return resp.Array(entries...)
}

// formatRunID pads a node's ID to the length that Redis uses.
func formatRunID(id kv.NodeID) string { return fmt.Sprintf("%040x", uint64(id)) }

func toStrings(texts ...string) []resp.Value {
	values := make([]resp.Value, len(texts))
	for i, text := range texts {
		values[i] = resp.String(text)
	}
	return values
}
