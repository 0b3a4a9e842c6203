package servercmd

import (
	"io"
	"log/slog"
	"net"

	"unkai/internal/cli/command"
	"unkai/internal/core/kv"
)

// logOptions holds a server's --log-level and --log-format.
type logOptions struct{ level, format string }

func (l logOptions) isText(terminal bool) bool {
	return l.format == "text" || (l.format == "auto" && terminal)
}

func (l logOptions) newLogger(w io.Writer, terminal bool) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.level)); err != nil {
		return nil, err
	}
	o := &slog.HandlerOptions{Level: level, ReplaceAttr: formatLogAttr}
	if l.isText(terminal) {
		return slog.New(slog.NewTextHandler(w, o)), nil
	}
	return slog.New(slog.NewJSONHandler(command.EscapingWriter{Writer: w}, o)), nil
}

// formatLogAttr logs durations, node IDs and addresses as strings. JSON would otherwise show 1.5s
// as 1500000000.
func formatLogAttr(_ []string, a slog.Attr) slog.Attr {
	switch a.Value.Kind() {
	case slog.KindDuration:
		return slog.String(a.Key, a.Value.Duration().String())
	case slog.KindAny:
		switch v := a.Value.Any().(type) {
		case kv.NodeID:
			return slog.String(a.Key, v.String())
		case net.Addr:
			return slog.String(a.Key, v.String())
		}
	}
	return a
}
