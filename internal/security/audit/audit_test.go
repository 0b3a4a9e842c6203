package audit

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
)

func TestRecordIgnoresLogLevel(t *testing.T) {
	var out strings.Builder
	l := New(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError})), func() int64 { return 1 })
	l.Record(api.Event{Action: "user add", Target: "a\nb" + strings.Repeat("x", 1<<16), Outcome: api.OutcomeOK, User: "ops", Client: "10.0.0.1:5"})
	got := out.String()
	if strings.Count(got, "\n") != 1 || len(got) > 2*maxFieldLen || !strings.Contains(got, `msg=audit action="user add"`) || !strings.Contains(got, "outcome=ok user=ops client=10.0.0.1:5") {
		t.Errorf("got %q", got)
	}
}

func TestRejectedRequestsDoNotEvictChanges(t *testing.T) {
	var now int64
	l := New(slog.New(slog.DiscardHandler), func() int64 { now++; return now })
	l.Record(api.Event{Action: "flush_all", Outcome: api.OutcomeOK})
	for range 1000 {
		l.Record(api.Event{Action: "flush_all", Outcome: api.OutcomeDenied})
	}
	got := Merge(l.Recent())
	if len(got) != maxEvents[classRejected]+1 || got[0].Time != now || got[len(got)-1].Outcome != api.OutcomeOK {
		t.Errorf("got %d events, from %+v to %+v", len(got), got[0], got[len(got)-1])
	}
}

func TestMergeKeepsFirstReportOfNodeEvent(t *testing.T) {
	event := func(time int64, action string) api.Event {
		return api.Event{Time: time, Kind: api.EventNode, Action: action, Target: "a"}
	}
	got := Merge([]api.Event{event(2, "node down"), event(5, "node up"), event(1, "node down"), event(6, "node up"), event(9, "node down")})
	if want := []api.Event{event(9, "node down"), event(5, "node up"), event(1, "node down")}; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestRejectedRequestsDoNotFloodLog(t *testing.T) {
	var out strings.Builder
	now := int64(1000)
	l := New(slog.New(slog.NewTextHandler(&out, nil)), func() int64 { return now })
	for range maxRejectedPerSecond + 7 {
		l.Record(api.Event{Action: "flush_all", Outcome: api.OutcomeDenied})
	}
	l.Record(api.Event{Action: "flush_all", Outcome: api.OutcomeOK})
	now += 1000
	l.Record(api.Event{Action: "flush_all", Outcome: api.OutcomeDenied})
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != maxRejectedPerSecond+2 {
		t.Fatalf("got %d lines", len(lines))
	}
	if got := lines[maxRejectedPerSecond]; !strings.Contains(got, "outcome=ok") || !strings.HasSuffix(got, "suppressed=7") {
		t.Errorf("got %q", got)
	}
}
