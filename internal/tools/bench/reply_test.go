package bench

import (
	"fmt"
	"strings"
	"testing"
)

func newTestParser(protocol string) *replyParser {
	l := DefaultWorkload()
	l.Protocol = protocol
	l.MinValueLen, l.MaxValueLen = 0, 5000
	return &replyParser{requestEncoder: newRequestEncoder(&l), verify: true}
}

func TestParseReply(t *testing.T) {
	text, meta := newTestParser(ProtocolText), newTestParser(ProtocolMeta)
	value := func(id uint64, size int) string { return string(text.values.appendValue(nil, id, size)) }
	const id = 7
	for _, c := range []struct {
		protocol string
		kind     opKind
		reply    string
		want     outcome
	}{
		{ProtocolText, opGet, "END\r\n", replyMiss},
		{ProtocolText, opGet, "VALUE key:00007 0 100\r\n" + value(id, 100) + "\r\nEND\r\n", replyOK},
		{ProtocolText, opGet, "VALUE key:00007 0 0\r\n\r\nEND\r\n", replyOK},
		{ProtocolText, opGet, "VALUE key:00007 4294967295 3\r\n" + value(id, 3) + "\r\nEND\r\n", replyOK},
		{ProtocolText, opGet, "VALUE key:00008 0 100\r\n" + value(id, 100) + "\r\nEND\r\n", replyWrongValue},
		{ProtocolText, opGet, "VALUE key:00007 0 100\r\n" + value(8, 100) + "\r\nEND\r\n", replyWrongValue},
		{ProtocolText, opGet, "SERVER_ERROR out of order\r\n", replyError},
		{ProtocolText, opSet, "STORED\r\n", replyOK},
		{ProtocolText, opSet, "STORED\n", replyOK},
		{ProtocolText, opSet, "ERROR\r\n", replyError},
		{ProtocolText, opSet, "CLIENT_ERROR bad data chunk\r\n", replyError},
		{ProtocolMeta, opGet, "EN\r\n", replyMiss},
		{ProtocolMeta, opGet, "VA 5000\r\n" + value(id, 5000) + "\r\n", replyOK},
		{ProtocolMeta, opGet, "VA 100\r\n" + value(8, 100) + "\r\n", replyWrongValue},
		{ProtocolMeta, opSet, "HD\r\n", replyOK},
	} {
		r := map[string]*replyParser{ProtocolText: text, ProtocolMeta: meta}[c.protocol]
		// Try every chunk size, with the start of another reply appended.
		for chunkSize := 1; chunkSize <= len(c.reply)+3; chunkSize++ {
			if got, rest, err := parseInChunks(r, c.kind, id, c.reply+"NEXT", chunkSize); err != nil || got != c.want || rest != "NEXT" {
				t.Fatalf("%s %v %.60q in pieces of %d: %v %q %v, want %v", c.protocol, c.kind, c.reply, chunkSize, got, rest, err, c.want)
			}
		}
		if c.want == replyError {
			if o, _, err := r.parseReply(c.kind, id, []byte(c.reply)); o != replyError || err != nil || string(r.errorLine)+"\r\n" != c.reply {
				t.Errorf("the text of %q is %q", c.reply, r.errorLine)
			}
		}
	}
}

// parseInChunks parses one reply in chunks and returns the input that follows it.
func parseInChunks(r *replyParser, k opKind, id uint64, s string, chunkSize int) (outcome, string, error) {
	for offset := 0; offset < len(s); offset += chunkSize {
		end := min(offset+chunkSize, len(s))
		o, rest, err := r.parseReply(k, id, []byte(s[offset:end]))
		if err != nil || o != replyIncomplete {
			return o, string(rest) + s[end:], err
		}
	}
	return replyIncomplete, "", nil
}

func TestParseReplyRejectsMalformedInput(t *testing.T) {
	for _, c := range []struct {
		kind        opKind
		reply, want string
	}{
		{opSet, "NOT_STORED\r\n", "expected the reply to a set"},
		{opSet, "END\r\n", "expected the reply to a set"},
		{opGet, "STORED\r\n", "expected the reply to a get"},
		{opGet, "\r\n", "expected the reply to a get"},
		{opGet, "VALUE\r\n", "expected a value"},
		{opGet, "VALUE key:00007 0\r\n", "expected a value"},
		{opGet, "VALUE key:00007 0 x\r\n", "expected the size of a value"},
		{opGet, "VALUE key:00007 0 \r\n", "expected the size of a value"},
		{opGet, "VALUE key:00007 0 99999999999999999999\r\n", "expected the size of a value"},
		{opGet, "VALUE key:00007 0 1\r\nxyEND\r\n", "expected the end of a value"},
		{opGet, "VALUE key:00007 0 1\r\nx\r\nSTORED\r\n", "expected END"},
		{opGet, strings.Repeat("x", maxLine+1), "longer than 2048 bytes"},
	} {
		_, _, err := parseInChunks(newTestParser(ProtocolText), c.kind, 7, c.reply, 11)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.40q: %v, want %q", c.reply, err, c.want)
		}
	}
}

func FuzzReplies(f *testing.F) {
	f.Add([]byte("VALUE key:00007 0 1\r\nx\r\nEND\r\n"), true, 3)
	f.Add([]byte("SERVER_ERROR no\r\nSTORED\r\n"), false, 1)
	f.Fuzz(func(t *testing.T, b []byte, isGet bool, chunkSize int) {
		k := opSet
		if isGet {
			k = opGet
		}
		if chunkSize < 1 {
			chunkSize = 1
		}
		// The result must not depend on the chunk size.
		unsplit := fmt.Sprint(parseInChunks(newTestParser(ProtocolText), k, 7, string(b), len(b)+1))
		if chunked := fmt.Sprint(parseInChunks(newTestParser(ProtocolText), k, 7, string(b), chunkSize)); chunked != unsplit && !strings.Contains(chunked+unsplit, "the server sent") {
			t.Errorf("in pieces of %d: %s; at once: %s", chunkSize, chunked, unsplit)
		}
	})
}

func TestVerifyChecksValueLength(t *testing.T) {
	for _, c := range []struct {
		size       int
		reusesKeys bool
		want       outcome
	}{
		{0, false, replyWrongValue},
		{9, false, replyWrongValue},
		{10, false, replyOK},
		{20, false, replyOK},
		{21, false, replyWrongValue},
		{9, true, replyOK},
		{21, true, replyOK},
	} {
		for protocol, format := range map[string]string{
			ProtocolText: "VALUE key:00007 0 %d\r\n%s\r\nEND\r\n",
			ProtocolMeta: "VA %d\r\n%s\r\n",
		} {
			l := DefaultWorkload()
			l.Protocol = protocol
			l.MinValueLen, l.MaxValueLen = 10, 20
			l.KeepKeys, l.Preload = c.reusesKeys, !c.reusesKeys
			r := &replyParser{requestEncoder: newRequestEncoder(&l), verify: true}
			reply := fmt.Appendf(nil, format, c.size, r.values.appendValue(nil, 7, c.size))
			got, _, err := r.parseReply(opGet, 7, reply)
			if err != nil || got != c.want {
				t.Errorf("%s %+v: got %v, %v", protocol, c, got, err)
			}
		}
	}
}
