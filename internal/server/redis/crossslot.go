package redis

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// explainError applies explainCrossSlot to the error of one request.
func (c *conn) explainError(request [][]byte, reply resp.Value) resp.Value {
	if !bytes.Contains(reply.Bytes, []byte(hashTagHint)) { // Other errors may be those of invalid requests
		return reply
	}
	return c.explainCrossSlot(reply, listKeyNames(request))
}

// explainCrossSlot makes a CROSSSLOT error specific. Such an error ends with generic advice (hashTagHint), which
// explainCrossSlot replaces by what these keys of the current database lack: a common tag, a namespace with hash tags,
// or both. Only the connection can do that, because the error may come from a script on another node.
func (c *conn) explainCrossSlot(reply resp.Value, names [][]byte) resp.Value {
	if !bytes.Contains(reply.Bytes, []byte(hashTagHint)) || len(names) == 0 {
		return reply
	}
	var steps []string
	hasOtherTag := func(name []byte) bool { return !bytes.Equal(hashtag.Tag(name), hashtag.Tag(names[0])) }
	if slices.ContainsFunc(names, hasOtherTag) {
		steps = append(steps, "give the keys one {tag}")
	}
	if slices.ContainsFunc(names, func(name []byte) bool { return c.findGroup(name) == nil }) {
		prefix := c.s.KeyPrefix + rediskey.Prefix(c.db) + suggestPrefix(names)
		steps = append(steps, "run 'unkai namespace set "+cmp.Or(prefix, `""`)+" --hash-tags'")
	}
	hint := cmp.Or(strings.Join(steps, " and "), "use only keys with one {tag}, in one database and one namespace")
	reply.Bytes = bytes.Replace(reply.Bytes, []byte(hashTagHint), []byte(hint), 1)
	return reply
}

// suggestPrefix returns the start that names share, up to a separator before their tags. It needs no quotes in a shell.
func suggestPrefix(names [][]byte) string {
	const separators = ":./_-"
	first, end := names[0], 0
	for i, b := range first {
		isShared := !slices.ContainsFunc(names, func(name []byte) bool { return i >= len(name) || name[i] != b })
		isAlphanumeric := ('0' <= b && b <= '9') || ('a' <= b|0x20 && b|0x20 <= 'z')
		switch {
		case isShared && i == 0 && b == '{':
			return "{"
		case isShared && i > 0 && strings.IndexByte(separators, b) >= 0:
			end = i + 1
		case !isShared || !isAlphanumeric || i >= maxSuggestedPrefix:
			return string(first[:end])
		}
	}
	return string(first[:end])
}

// maxSuggestedPrefix keeps the error short, and the prefix within hashtag.MaxPrefixLen.
const maxSuggestedPrefix = 64

const _ = uint64(hashtag.MaxPrefixLen - maxSuggestedPrefix)

// listKeyNames returns the keys that requests declare.
func listKeyNames(requests ...[][]byte) (names [][]byte) {
	for _, args := range requests {
		if len(args) < 2 {
			continue
		}
		switch cmd := rediscmd.Lookup(args[0]); {
		case cmd == nil:
		case cmd.Name == "watch":
			names = append(names, args[1:]...)
		case strings.HasPrefix(cmd.Name, "eval") && len(args) > 2:
			n, _ := rediscmd.ParseInt(args[2])
			names = append(names, args[3:3+min(max(int(n), 0), len(args)-3)]...)
		case cmd.Class == rediscmd.Keyed:
			names = append(names, cmd.KeyNames(args)...)
		}
	}
	return names
}
