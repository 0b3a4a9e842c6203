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

// logLevels has the values that --log-level accepts.
var logLevels = map[string]slog.Level{
	"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
}

func (l logOptions) newHandler(w io.Writer, terminal bool) slog.Handler {
	o := &slog.HandlerOptions{Level: logLevels[l.level], ReplaceAttr: formatLogAttr}
	if l.isText(terminal) {
		return slog.NewTextHandler(w, o)
	}
	return slog.NewJSONHandler(command.EscapingWriter{Writer: w}, o)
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
