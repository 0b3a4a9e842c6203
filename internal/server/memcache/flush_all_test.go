package memcache

import (
	"context"
	"testing"

	"unkai/internal/api"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

// The expected replies are those of memcached 1.6.18 with -F.
func TestDisabledFlushAllRepliesLikeMemcached(t *testing.T) {
	events := make(chan api.Event, 16)
	s := startServer(t, func(c *frontend.Config) {
		c.DisableFlushAll, c.Audit = true, func(e api.Event) { events <- e }
		c.Flush = func(context.Context, bulkdelete.FlushRequest) error { t.Error("the flush ran"); return nil }
	})
	const notAllowed = "CLIENT_ERROR flush_all not allowed\r\n"
	text := s.dial(t)
	text.send("flush_all\r\nflush_all noreply\r\nflush_all 10\r\nmn\r\n")
	text.want(notAllowed + notAllowed + "MN\r\n")
	const opaqueAndCAS = "\x00\x00\x00\x07\x00\x00\x00\x00\x00\x00\x00\x00"
	bin := s.dial(t)
	for _, opcode := range []string{"\x08", "\x18"} {
		bin.send("\x80" + opcode + "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" + opaqueAndCAS)
		bin.want("\x81" + opcode + "\x00\x00\x00\x00\x00\x20\x00\x00\x00\x0d" + opaqueAndCAS + "Auth failure.")
	}
	if len(events) != 5 {
		t.Errorf("got %d audit events for 5 requests", len(events))
	}
	for range len(events) {
		if e := <-events; e.Action != "flush_all" || e.Outcome != api.OutcomeDenied || e.Client == "" {
			t.Errorf("got %+v", e)
		}
	}
}
