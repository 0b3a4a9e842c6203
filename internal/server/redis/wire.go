package redis

import (
	"bytes"
	"encoding/binary"
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/core/wire"
)

// This file encodes programs (programs.go). A program consists of a byte that marks scripts, the sender's maximum
// value size, and procedures. Its output has one outcome for each procedure that has run.
//
// A program for a group has further fields: the keyContext of each procedure, the key of each watched version,
// and the database of each call.

const (
	// maxProgramBytes is the size at which a program takes no further procedure.
	// The remaining procedures go into the next program.
	maxProgramBytes = 64 << 10
	// maxReplyDepth bounds the recursion of the decoder. It exceeds the 200 levels that a script's reply may have.
	maxReplyDepth = 256
)

// hasScripts reads the first byte of a program. The coordinator needs it before decoding, because scripts may run
// long, and a node without a Redis port rejects them.
func hasScripts(program []byte) bool { return len(program) > 0 && program[0] != 0 }

func appendBool(dst []byte, b bool) []byte { return append(dst, wire.FlagIf(b, 1)) }

func appendLen(dst []byte, n int) []byte { return binary.AppendUvarint(dst, uint64(n)) }

// readLen reads the length of a list whose elements have at least one byte each.
func readLen(r *wire.Reader) int {
	n := r.Uvarint()
	if n > uint64(r.Len()) {
		r.Fail()
		return 0
	}
	return int(n)
}

func appendArgs(dst []byte, args [][]byte) []byte {
	dst = appendLen(dst, len(args))
	for _, arg := range args {
		dst = wire.AppendBytes(dst, arg)
	}
	return dst
}

func readArgs(r *wire.Reader) [][]byte {
	args := make([][]byte, readLen(r))
	for i := range args {
		args[i] = r.Bytes()
	}
	return args
}

// appendProgram appends a program with the first n procedures, and at least one.
func appendProgram(dst []byte, procedures []*procedure, maxValueLen int) (_ []byte, n int) {
	start := len(dst)
	dst = appendLen(appendBool(dst, slices.ContainsFunc(procedures, (*procedure).hasScript)), maxValueLen)
	var sent []string // The SHA-1 of each script in the program
	for ; n < len(procedures) && len(dst)-start < maxProgramBytes; n++ {
		proc := procedures[n]
		dst = appendBool(dst, proc.isExec)
		dst = appendBool(dst, proc.isScriptPart) // Commands collected from a script; the first error ends them
		dst = appendLen(dst, len(proc.watched))
		for _, w := range proc.watched {
			dst = binary.AppendVarint(wire.AppendU64(dst, w.version.cas), w.version.expiry)
		}
		dst = appendLen(dst, len(proc.calls))
		for _, c := range proc.calls {
			dst = appendCall(dst, c, &sent)
		}
		if isGroupID(proc.key) {
			dst = appendGroupFields(dst, proc)
		}
	}
	return dst, n
}

func appendGroupFields(dst []byte, proc *procedure) []byte {
	dst = wire.AppendBytes(dst, []byte(proc.keyContext.gatewayPrefix))
	dst = appendArgs(dst, proc.keyContext.allowed) // The key prefixes that the client may use; empty means all
	for _, w := range proc.watched {
		dst = wire.AppendBytes(dst, w.key)
	}
	for _, c := range proc.calls {
		dst = append(dst, byte(c.db))
	}
	return dst
}

func readGroupFields(r *wire.Reader, proc *procedure) {
	proc.keyContext.gatewayPrefix = string(r.Bytes())
	proc.keyContext.allowed = readArgs(r)
	for i := range proc.watched {
		proc.watched[i].key = r.Bytes()
	}
	for i := range proc.calls {
		proc.calls[i].db = int(r.U8())
	}
}

// appendCall encodes a script as an empty command and an index into sent. The SHA-1 and the source
// follow the first use of an index.
//
// keyName is the script's first key, which selects the record. keyTime is the result of TIME when the script
// chose that key. If another time leads it to another record, it runs again with keyTime (eval.go).
func appendCall(dst []byte, c call, sent *[]string) []byte {
	s := c.script
	dst = appendArgs(dst, c.args)
	if s == nil {
		return dst
	}
	if i := slices.Index(*sent, s.sha); i >= 0 {
		dst = appendLen(dst, i)
	} else {
		dst = wire.AppendBytes(appendLen(dst, len(*sent)), []byte(s.sha))
		dst = wire.AppendBytes(dst, s.source)
		*sent = append(*sent, s.sha)
	}
	dst = wire.AppendBytes(appendBool(dst, s.readOnly), s.keyName)
	dst = binary.AppendVarint(dst, s.keyTime)
	return appendArgs(appendArgs(dst, s.keys), s.args)
}

// decodeProgram returns at least one procedure. The procedures alias program.
func decodeProgram(program []byte, isGroup bool) (procedures []procedure, maxValueLen int, _ error) {
	r := wire.NewReader(program)
	r.U8()
	maxValueLen = int(min(r.Uvarint(), kv.MaxValueLen))
	var loaded []scriptCall
	for r.Len() > 0 {
		proc := procedure{isExec: r.U8() != 0, isScriptPart: r.U8() != 0}
		for n := readLen(r); n > 0 && !r.Failed(); n-- {
			proc.watched = append(proc.watched, watchedKey{version: version{cas: r.U64(), expiry: r.Varint()}})
		}
		for n := readLen(r); n > 0 && !r.Failed(); n-- {
			proc.calls = append(proc.calls, readCall(r, &loaded))
		}
		if isGroup {
			readGroupFields(r, &proc)
		}
		procedures = append(procedures, proc)
	}
	if len(procedures) == 0 || (len(loaded) > 0 && !hasScripts(program)) {
		r.Fail()
	}
	return procedures, maxValueLen, r.Finish()
}

// readCall fails r if this release cannot run the call.
func readCall(r *wire.Reader, loaded *[]scriptCall) (c call) {
	c.args = readArgs(r)
	if len(c.args) > 0 {
		c.cmd = rediscmd.Lookup(c.args[0])
		if c.cmd == nil || c.cmd.Class != rediscmd.Keyed || !c.cmd.AcceptsLen(len(c.args)) {
			r.Fail()
		}
		return c
	}
	i := r.Uvarint()
	if i == uint64(len(*loaded)) {
		*loaded = append(*loaded, scriptCall{sha: string(r.Bytes()), source: r.Bytes()})
	}
	if i >= uint64(len(*loaded)) {
		r.Fail()
		return c
	}
	s := (*loaded)[i]
	s.readOnly = r.U8() != 0
	s.keyName, s.keyTime = r.Bytes(), r.Varint()
	s.keys, s.args = readArgs(r), readArgs(r)
	c.script = &s
	return c
}

// procedureErrors are the errors with which a procedure can fail in a round. An outcome holds the index. Any other
// error is sent as the first, which is an internal error.
var procedureErrors = []error{errPanic, errTooMuchWork, errRunTimeout, hashtag.ErrTooLarge, errOtherRecord}

// appendOutcome encodes the outcome of procedureRunner.apply, which has an error exactly if its status is Failed.
func appendOutcome(dst []byte, proc *procedure) []byte {
	dst = appendBool(append(dst, byte(proc.status)), proc.wrote)
	if proc.err != nil {
		return append(dst, byte(max(slices.Index(procedureErrors, proc.err), 0)))
	}
	return appendValue(dst, proc.reply)
}

// decodeOutcomes sets the outcomes of the first n procedures, and at least of one.
func decodeOutcomes(output []byte, procedures []*procedure) (n int, _ error) {
	r := wire.NewReader(output)
	for ; n == 0 || (n < len(procedures) && r.Len() > 0); n++ {
		proc := procedures[n]
		proc.outcome = outcome{status: kv.Status(r.U8()), wrote: r.U8() != 0}
		if proc.status != kv.Failed {
			proc.reply = readValue(r, 0)
		} else if i := int(r.U8()); i < len(procedureErrors) {
			proc.err = procedureErrors[i]
		} else {
			r.Fail()
		}
	}
	return n, r.Finish()
}

func appendValue(dst []byte, v resp.Value) []byte {
	dst = binary.AppendVarint(append(dst, byte(v.Kind)), v.Int)
	dst = appendLen(wire.AppendBytes(dst, v.Bytes), len(v.Elems))
	for _, elem := range v.Elems {
		dst = appendValue(dst, elem)
	}
	return dst
}

// readValue copies the value, so that one slow client does not keep the whole response in memory.
func readValue(r *wire.Reader, depth int) resp.Value {
	v := resp.Value{Kind: resp.Kind(r.U8()), Int: r.Varint(), Bytes: bytes.Clone(r.Bytes())}
	if depth > maxReplyDepth {
		r.Fail()
	}
	for n := readLen(r); n > 0 && !r.Failed(); n-- {
		v.Elems = append(v.Elems, readValue(r, depth+1))
	}
	return v
}
