package bench

import (
	"strings"
	"testing"
)

func TestDefaultsAreValid(t *testing.T) {
	l := DefaultWorkload()
	if err := l.Validate(); err != nil {
		t.Fatal(err)
	}
}

func TestValidateReportsInvalidSettings(t *testing.T) {
	for _, c := range []struct {
		change func(*Workload)
		want   string
	}{
		{func(l *Workload) { l.Endpoints = nil }, "no endpoint"},
		{func(l *Workload) { l.Connections = 0 }, "connections is 0: must be from 1 to 20000"},
		{func(l *Workload) { l.Connections = MaxConnections + 1 }, "connections is 20001"},
		{func(l *Workload) { l.Pipeline = MaxPipeline + 1 }, "pipeline is 1025"},
		{func(l *Workload) { l.Keys = 0 }, "keys is 0"},
		{func(l *Workload) { l.MinValueLen = -1 }, "smallest value is -1"},
		{func(l *Workload) { l.MinValueLen, l.MaxValueLen = 10, 9 }, "largest value is 9: must be from 10 to"},
		{func(l *Workload) { l.Workers = -1 }, "workers is -1"},
		{func(l *Workload) { l.MaxValueLen, l.Pipeline = MaxValueLen, 2 }, "is more than 4294967296 bytes"},
		{func(l *Workload) { l.Protocol = "binary" }, `protocol "binary" is neither text nor meta`},
		{func(l *Workload) { l.Distribution = "normal" }, `distribution "normal" must be uniform, zipf or sequential`},
		{func(l *Workload) { l.Prefix = "a b" }, `prefix "a b"`},
		{func(l *Workload) { l.Prefix = strings.Repeat("x", 201) }, "must have at most 200 bytes"},
		{func(l *Workload) { l.ReadPercent = 100.5 }, "reads is 100.5"},
		{func(l *Workload) { l.Rate = -1 }, "rate is -1"},
		{func(l *Workload) { l.WarmUp = -1 }, "cannot be negative"},
		{func(l *Workload) { l.Duration = 0 }, "a duration or a number of operations is required"},
		{func(l *Workload) { l.Timeout = 0 }, "timeout must be positive"},
		{func(l *Workload) { l.Keys, l.Workers = 0, -1 }, "keys is 0: must be from 1 to 1000000000; workers is -1"},
	} {
		l := DefaultWorkload()
		c.change(&l)
		if err := l.Validate(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}
