package audit

import (
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"testing"

	"unkai/internal/api"
)

func TestRepeatedBulkReadsAreOmitted(t *testing.T) {
	var now int64
	l := New(slog.New(slog.DiscardHandler), func() int64 { return now })
	read := func(user, target string, starts bool) bool {
		now++
		return l.RecordIfNew(api.Event{Action: api.ActionExportKeys, Target: target, Outcome: api.OutcomeOK, User: user, Client: fmt.Sprint("10.0.0.1:", now), StartsExport: starts})
	}
	got := []bool{read("a", "p", false), read("a", "p", false), read("a", "p", true), read("b", "p", false), read("a", "q", false)}
	for i := range maxReadTargets {
		read("a", strconv.Itoa(i), false)
	}
	got = append(got, read("a", "r", false), read("a", api.AllKeys, false))
	now += readWindow
	got = append(got, read("a", "p", false))
	if want := []bool{true, false, true, true, true, false, true, true}; !slices.Equal(got, want) {
		t.Errorf("recorded %v, want %v", got, want)
	}
}
