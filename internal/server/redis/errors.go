package redis

import (
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

var (
	notAtomic   = resp.Error("CROSSSLOT writing several keys is not atomic; allow it with --redis-non-atomic")
	notIsolated = resp.Error("CROSSSLOT a transaction with several keys is not atomic; allow it with --redis-non-atomic")
	notSplit    = resp.Error("CROSSSLOT this command must be atomic, so it accepts only one key")
	secondKey   = resp.Error("CROSSSLOT scripts and WATCH must use the same key throughout")
	notStrong   = resp.Error("ERR an always-writable key supports only reads, DEL, and SET and EXPIRE without conditions")
	needsLogin  = resp.Error("NOAUTH Authentication required.")
	noMemory    = notApplied(frontend.ErrNoBufferMemory)
)

func notApplied(err error) resp.Value { return resp.Error("ERR not applied: " + err.Error()) }

func inDoubt(err error) resp.Value { return resp.Error("ERR in doubt: " + err.Error()) }

// describeFailure returns the reply for a result that has an error.
func describeFailure(res *unkai.Result) resp.Value {
	var denied frontend.PermissionError
	switch {
	case errors.As(res.Err, &denied):
		return resp.Error("NOPERM " + denied.Error())
	case res.Status == unkai.InDoubt:
		return inDoubt(res.Err)
	}
	return notApplied(res.Err)
}

func unknownCommand(name []byte) resp.Value {
	return resp.Error(fmt.Sprintf("ERR unknown command '%.128s'", name))
}

func unknownSubcommand(name []byte) resp.Value {
	return resp.Error(fmt.Sprintf("ERR unknown subcommand '%.128s'", name))
}
