package records

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/bits"
	"slices"
	"strconv"

	"unkai/internal/core/observable"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/core/terms"
)

// membersPerCommand keeps a command far below Redis's limits.
const membersPerCommand = 1000

var addCommands = map[uint32]string{
	rediskey.HashFlags: "HSET", rediskey.ListFlags: "RPUSH", rediskey.SetFlags: "SADD", rediskey.SortedSetFlags: "ZADD",
}

// CommandEncoder encodes records as Redis commands, which 'redis-cli --pipe' reads. The commands of each key start
// with DEL. The output of several encoders can be concatenated. The zero value is ready for use.
type CommandEncoder struct {
	selected rediskey.DatabaseSet // Has only bit N set for database N; 0 before the first SELECT
}

// Append appends the commands that store a record. loss names what Redis cannot hold of it, or is empty.
func (e *CommandEncoder) Append(b []byte, r *Record) (_ []byte, loss string) {
	if db := rediskey.DatabaseOf(r.Key); db != e.selected {
		e.selected = db
		b = appendCommand(b, "SELECT", strconv.AppendInt(nil, int64(bits.TrailingZeros16(uint16(db))), 10))
	}
	item, _ := observable.Of(&r.Item)
	explicitTerms, value := terms.SplitRawValue(item.Raw)
	name, members := r.Key[rediskey.PrefixLen(r.Key):], decodeMembers(item.Flags, value)
	b = appendCommand(b, "DEL", name)
	if len(members) == 0 {
		b = appendCommand(b, "SET", name, value)
	}
	for chunk := range slices.Chunk(members, membersPerCommand) {
		args := [][]byte{name}
		for _, m := range chunk {
			switch item.Flags {
			case rediskey.HashFlags:
				args = append(args, m.name, m.value)
			case rediskey.SortedSetFlags:
				args = append(args, formatScore(m.score), m.name)
			default:
				args = append(args, m.name)
			}
		}
		b = appendCommand(b, addCommands[item.Flags], args...)
	}
	if item.Expiry != 0 {
		b = appendCommand(b, "PEXPIREAT", name, strconv.AppendInt(nil, item.Expiry, 10))
	}
	switch {
	case rediskey.MayBeShortened(r.Key):
		loss = "the end of a name over 250 bytes"
	case len(r.Siblings) > 0:
		loss = "siblings"
	case len(members) == 0 && item.Flags != 0:
		loss = "memcached's client flags"
	case item.Stale:
		loss = "the stale flag"
	case len(explicitTerms) > 0:
		loss = "index terms"
	}
	return b, loss
}

func appendCommand(b []byte, name string, args ...[]byte) []byte {
	b = resp.AppendBulk(resp.AppendHeader(b, '*', int64(1+len(args))), []byte(name))
	for _, arg := range args {
		b = resp.AppendBulk(b, arg)
	}
	return b
}

// CountKeys returns the number of keys in an export of either format.
func CountKeys(file io.Reader) (keys int64, err error) {
	r := bufio.NewReaderSize(file, 256<<10)
	first, _ := r.Peek(1) // The loop reports an error
	isCommands := string(first) == "*"
	isLineStart, isCommandName := true, false
	for {
		line, err := r.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) && !errors.Is(err, io.EOF) {
			return 0, err
		}
		text := bytes.TrimSpace(line)
		switch {
		case len(text) == 0 || !isLineStart:
		case !isCommands:
			keys++
		case text[0] == '*':
			isCommandName = true
		case text[0] == '$':
			size, _ := strconv.Atoi(string(text[1:])) // The count of a corrupt file need not be exact
			if name, _ := r.Peek(len("DEL")); isCommandName && string(name) == "DEL" {
				keys++
			}
			isCommandName = false
			_, _ = r.Discard(max(size, 0)) // The next read fails too
		}
		if errors.Is(err, io.EOF) {
			return keys, nil
		}
		isLineStart = err == nil
	}
}
