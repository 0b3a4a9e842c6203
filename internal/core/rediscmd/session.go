package rediscmd

import (
	"strconv"

	"unkai/internal/core/resp"
)

// Version is the Redis release whose replies the port imitates. Libraries derive from it the
// commands that they may use.
const Version = "7.0.15"

// VersionNumber is Version with one byte for each part.
const VersionNumber = 7<<16 | 15

// ReadOnlyScript is the reply to a write in a script that may only read.
var ReadOnlyScript = resp.Error("ERR Write commands are not allowed from read-only scripts.")

// Session is a client's connection. It implements the commands that are not pure functions.
// Package server/redis provides it, and the command table (table.go) refers to its methods in Command.Handle.
type Session interface {
	// RunAlone calls run once the earlier requests have their replies, and adds its reply.
	RunAlone(run func() resp.Value)

	// These methods add one reply.
	HandleMulti(args [][]byte)
	HandleExec(args [][]byte)
	HandleDiscard(args [][]byte)
	HandleWatch(args [][]byte)
	HandleUnwatch(args [][]byte)
	HandleRename(args [][]byte)
	HandleEval(args [][]byte)
	HandleMemoryUsage(args [][]byte)
	HandleCommandList(args [][]byte)

	// These methods run inside RunAlone.
	RunScriptCommand(args [][]byte) resp.Value
	RunSelect(args [][]byte) resp.Value
	RunScan(args [][]byte) resp.Value
	RunKeys(args [][]byte) resp.Value
	RunDBSize(args [][]byte) resp.Value
	RunFlushDB(args [][]byte) resp.Value
	RunFlushAll(args [][]byte) resp.Value
	RunHello(args [][]byte) resp.Value
	RunAuth(args [][]byte) resp.Value
	RunReset(args [][]byte) resp.Value
	RunQuit(args [][]byte) resp.Value
	RunClient(args [][]byte) resp.Value
	RunInfo(args [][]byte) resp.Value
	RunRole(args [][]byte) resp.Value
	RunWait(args [][]byte) resp.Value
	RunConfig(args [][]byte) resp.Value
}

func runAlone(run func(Session, [][]byte) resp.Value) func(Session, [][]byte) {
	return func(s Session, args [][]byte) {
		s.RunAlone(func() resp.Value { return run(s, args) })
	}
}

func replyWith(reply resp.Value) func(Session, [][]byte) {
	return runAlone(func(Session, [][]byte) resp.Value { return reply })
}

func runPing(_ *Key, args [][]byte) resp.Value {
	switch len(args) {
	case 1:
		return resp.Status("PONG")
	case 2:
		return resp.Bulk(args[1])
	}
	return WrongArity("ping")
}

func runTime(k *Key, _ [][]byte) resp.Value {
	return resp.Array(resp.String(strconv.FormatInt(k.Micros/1e6, 10)),
		resp.String(strconv.FormatInt(k.Micros%1e6, 10)))
}
