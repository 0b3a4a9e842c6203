package wire

import (
	"bufio"
	"errors"
	"strings"
	"testing"
)

func TestRepliesAreConsumedAndChecked(t *testing.T) {
	redis, text, rest := Command("GET k"), Text("get k"), REST("GET", "/", "")
	for _, c := range []struct {
		request Request
		reply   string
		want    error
	}{
		{redis, "*3\r\n$4\r\n-a\r\n\r\n*0\r\n:7\r\n", nil},
		{redis, "-ERR no\r\n", ReplyError("-ERR no")},
		{redis, "*2\r\n+OK\r\n-ERR no\r\n", ReplyError("-ERR no")},
		{redis, "$-1\r\n", ErrMiss},
		{redis, "*0\r\n", ErrMiss},
		{redis, "*2\r\n$-1\r\n:7\r\n", ErrMiss},
		{redis.ExpectMiss(), "*2\r\n$-1\r\n$-1\r\n", nil},
		{redis.ExpectMiss(), "$1\r\nx\r\n", errHit},
		{redis.ExpectMiss(), "-ERR no\r\n", ReplyError("-ERR no")},
		{text, "VALUE k 0 5 9\r\nEND\r\n\r\nEND\r\n", nil},
		{text, "VA 1\r\nx\r\n", nil},
		{text, "12\r\n", nil},
		{text, "END\r\n", ErrMiss},
		{text, "NOT_STORED\r\n", ReplyError("NOT_STORED")},
		{BinaryGet("k"), "\x81\x00\x00\x00\x00\x00\x00\x01" + strings.Repeat("\x00", 16), ReplyError("status 0x1")},
		{rest, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx", nil},
		{rest, "HTTP/1.1 503 Busy\r\nContent-Length: 1\r\n\r\nx", ReplyError("503 Busy: x")},
	} {
		conn := &Conn{replies: bufio.NewReader(strings.NewReader(c.reply))}
		if err := c.request.skip(conn); !errors.Is(err, c.want) || conn.replies.Buffered() > 0 {
			t.Errorf("%q: got %v with %d bytes left, want %v", c.reply, err, conn.replies.Buffered(), c.want)
		}
	}
}

func TestPlaceholdersAreReplaced(t *testing.T) {
	n := 0
	next := func() int {
		n++
		return n
	}
	o := NewOperation(Numbers{next, next, next}, Text(Key+" "+Key+" "+Member+" "+Unique), Text(Unique))
	o.renumber()
	o.renumber()
	got := string(o.requests[0].encoded) + string(o.requests[1].encoded)
	if want := "0000005 0000006 0000007 000000000008\r\n000000000008\r\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
