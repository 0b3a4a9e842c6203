package servercmd

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/kv"
)

func TestLog(t *testing.T) {
	const inText = ` node=00000000000000ff from=10.0.0.7:11011`
	const inJSON = `,"node":"00000000000000ff","from":"10.0.0.7:11011"`
	for _, test := range []struct {
		logOptions
		terminal bool
		want     string // Suffix of the log entry
	}{
		{logOptions{"info", "auto"}, true, `level=INFO msg=hello took=1.5s` + inText + "\n"},
		{logOptions{"info", "auto"}, false, `"level":"INFO","msg":"hello","took":"1.5s"` + inJSON + "}\n"},
		{logOptions{"debug", "text"}, false, `level=INFO msg=hello took=1.5s` + inText + "\n"},
		{logOptions{"info", "json"}, true, `"level":"INFO","msg":"hello","took":"1.5s"` + inJSON + "}\n"},
		{logOptions{"warn", "json"}, true, ""},
	} {
		var b bytes.Buffer
		log := slog.New(test.newHandler(&b, test.terminal))
		log.Info("hello", "took", 1500*time.Millisecond, "node", kv.NodeID(255), "from", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 11011})
		if got := b.String(); !strings.HasSuffix(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%+v on a terminal %v: %q, want %q", test.logOptions, test.terminal, got, test.want)
		}
	}
}

func TestLogHasNoRawControlCharacters(t *testing.T) {
	var out strings.Builder
	log := slog.New(logOptions{level: "info", format: "json"}.newHandler(&out, false))
	if log.Info("m", "key", "k\u009b"); !strings.Contains(out.String(), `"key":"k\u009b"`) {
		t.Errorf("log: %q", out.String())
	}
}
