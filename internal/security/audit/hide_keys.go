package audit

import (
	"context"
	"log/slog"
	"regexp"
)

// A key's name can be a secret, such as a session token, and a log has no permissions. A server's log therefore holds
// no key. A log call marks a key by the attribute "key", or by quoting it after one of the words in quotedKey.

var quotedKey = regexp.MustCompile(`\b(key|prefix|of|read|reading|replace|replicate) "(?:[^"\\]|\\.)*(?:"|\\?$)`)

func hideQuotedKeys(text string) string { return quotedKey.ReplaceAllString(text, `$1 "…"`) }

// HideKeys returns a logger that omits the names of keys.
func HideKeys(log *slog.Logger) *slog.Logger { return slog.New(keyHider{log.Handler()}) }

type keyHider struct{ slog.Handler }

func (h keyHider) Handle(ctx context.Context, r slog.Record) error {
	hidden := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		hidden.AddAttrs(hideKey(a))
		return true
	})
	return h.Handler.Handle(ctx, hidden)
}

func (h keyHider) WithAttrs(attrs []slog.Attr) slog.Handler {
	hidden := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		hidden[i] = hideKey(a)
	}
	return keyHider{h.Handler.WithAttrs(hidden)}
}

func (h keyHider) WithGroup(name string) slog.Handler { return keyHider{h.Handler.WithGroup(name)} }

func hideKey(a slog.Attr) slog.Attr {
	switch text := a.Value.String(); {
	case a.Key == "key":
		return slog.String(a.Key, "…")
	case a.Key == "err" && quotedKey.MatchString(text):
		return slog.String(a.Key, hideQuotedKeys(text))
	}
	return a
}
