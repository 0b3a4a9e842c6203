package host

import (
	"testing"
	"time"
)

func TestParseStatWithParenthesesInName(t *testing.T) {
	d, err := parseStat([]byte("7 (a) b) S 1 1 1 0 -1 0 0 0 0 0 12 30 0 0 20 0 1 0 5 0 0"))
	if err != nil || d != 420*time.Millisecond {
		t.Errorf("got %v, %v; want 420ms", d, err)
	}
	if _, err := parseStat([]byte("7 (a) S 1")); err == nil {
		t.Error("a truncated line was accepted")
	}
}

func TestParseField(t *testing.T) {
	const status = "Name:\tunkai\nVmHWM:\t  2048 kB\nwchar: 17\n"
	for name, want := range map[string]int64{"VmHWM": 2048, "wchar": 17} {
		if got, err := parseField(status, name); err != nil || got != want {
			t.Errorf("%s: got %d, %v; want %d", name, got, err, want)
		}
	}
	if _, err := parseField(status, "rchar"); err == nil {
		t.Error("a missing field was accepted")
	}
}
