package membership

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/cluster/clock"
	"unkai/internal/store/datadir"
)

func TestHeartbeatsOfEarlierReleasesVerifyTheClock(t *testing.T) {
	for _, c := range []struct {
		name              string
		skew              time.Duration
		interval          int64 // between the last two announcements of the other nodes
		serves            bool
		verified, expires bool
	}{
		{"correct clock", 0, 10_000, true, true, true},
		{"clock ahead", time.Hour, 10_000, true, false, true},
		{"clock behind", -time.Hour, 10_000, true, false, true},
		{"others do not serve", 0, 10_000, false, false, false},
		{"timestamps are counters", 0, 1, true, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			own := clock.New(func() int64 { return time.Now().Add(c.skew).UnixMilli() }, slog.New(slog.DiscardHandler))
			own.SetMembers(1, []unkai.NodeID{1, 2, 3})
			m, now := connectParts(Config{Clock: own}), time.Now().UnixMilli()
			for _, id := range []unkai.NodeID{2, 3} {
				var reply heartbeat
				announcedAt := now - 4_000
				text := fmt.Appendf(nil, `{"epoch":3,"serves":%v,"book":{"%v":{"peer":"p","told":%d,"before":%d}}}`, c.serves, id, announcedAt, announcedAt-c.interval)
				if err := json.Unmarshal(text, &reply); err != nil {
					t.Fatal(err)
				}
				m.Heartbeater.recordClock(id, own.Monotonic(), &reply)
			}
			expires := own.Earliest() > now-announcementAge
			if own.Earliest() > now || own.Now() < now || own.Now() > now+announcementAge || expires != c.expires || own.Status().Verified != c.verified {
				t.Errorf("%s: the time is off by %d to %d ms; %+v", c.name, own.Earliest()-now, own.Now()-now, own.Status())
			}
		})
	}
}

func TestEarlierReleaseIsMeasuredWhenItsReplyOmitsItsAddress(t *testing.T) {
	m, _ := newTestMember(t, 2)
	m.Heartbeater.updateClock()
	known := map[string]datadir.Address{unkai.NodeID(2).String(): {Peer: "two", AnnouncedAt: m.cfg.Clock.System()}}
	if err := m.book.Merge(known); err != nil {
		t.Fatal(err)
	}
	m.Heartbeater.recordClock(2, m.cfg.Clock.Monotonic(), &heartbeat{})
	if s := m.cfg.Clock.Status(); !s.Verified {
		t.Errorf("status %+v", s)
	}
}
