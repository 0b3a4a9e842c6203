// Package compiled defines a compiled script. Package script produces it, and package redis runs it. The latter does
// not import the former, so that programs which embed a node do not link the Lua interpreter.
package compiled

import (
	"unkai/internal/base/account"
	"unkai/internal/core/resp"
)

// Script is a compiled script. It is immutable, and stays valid after it has left the cache.
type Script struct {
	SHA    string // The SHA-1 of Source, in lower-case hexadecimal
	Source []byte
	Run    RunFunc
	// IgnoresReplies means that the script's commands and result do not depend on the replies to its commands.
	// The server can then run it as a transaction if it uses several records.
	IgnoresReplies bool
	// UsesFirstKey means that the script's first command is known to use KEYS[1]. The server can then route it
	// without a trial run to find its key.
	UsesFirstKey bool
}

// RunFunc runs a script. It is safe for concurrent use. It charges memory until it returns, and may
// wait for other scripts, but never for the account.
//
// The function call executes a command. It must not block or run another script. If it returns an
// error that starts with script.LimitExceeded, the execution ends even inside pcall.
// If ok is false, the script failed and the caller must discard the effects of its commands.
type RunFunc func(
	keys, args [][]byte, memory *account.Consumer, call func(command [][]byte) resp.Value,
) (reply resp.Value, ok bool)
