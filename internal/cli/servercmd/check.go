package servercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/setting"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/server/listen"
)

// checkFlags are the flags of 'serve --check' and 'gateway --check'. A check lets an operator validate new
// settings before a restart. serve.go and gateway.go each pass their own steps to runCheck.
type checkFlags struct{ enabled, json bool }

func (c *checkFlags) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.enabled, "check", false, "validate the settings, certificates and memory limit, and exit; this changes nothing, and works beside a running server")
	command.MarkCommandLineOnly(f, "check")
	f.BoolVar(&c.json, "json", false, "with --check, print JSON")
}

// checkReport is the result of --check.
type checkReport struct {
	Valid              bool      `json:"valid"`
	Errors             []string  `json:"errors,omitempty"`
	Warnings           []string  `json:"warnings,omitempty"`
	Certificate        string    `json:"certificate,omitempty"` // The names that it was issued for
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	MemoryLimit        int64     `json:"memory_limit_bytes,omitempty"`
}

// checkFunc runs the steps of a start that change nothing. A start continues after a warning about the
// memory limit, but a check fails, so those warnings go to memoryLog.
type checkFunc func(log, memoryLog *slog.Logger) (*api.TLSStatus, error)

// runCheck loads the settings, checks them, and prints the result. Any problem is a usage error.
func runCheck(app *command.App, s *serverFlags, load func() error, check checkFunc) error {
	report := checkReport{MemoryLimit: app.MemoryLimit()}
	var cert *api.TLSStatus
	var memoryProblems []string
	err := load()
	if err == nil {
		cert, err = check(slog.New(warningCollector{&report.Warnings}), slog.New(warningCollector{&memoryProblems}))
	}
	for _, text := range memoryProblems {
		err = errors.Join(err, errors.New(text))
	}
	if cert != nil {
		report.Certificate = cert.Certificate
		report.CertificateExpires = cert.Expires
		if cert.Problem != "" && !cert.HasExpired {
			report.Warnings = append(report.Warnings, cert.Problem)
		}
	}
	if expiryErr := checkExpiry(cert); expiryErr != nil {
		err = errors.Join(err, expiryErr)
	}
	report.Valid = err == nil
	if err != nil {
		if !command.IsUsageError(err) {
			err = command.UsageError(s.sources.AddSource(err))
		}
		report.Errors = strings.Split(err.Error(), "\n")
	}
	return errors.Join(app.PrintResult(s.check.json, report, formatCheck(&report)), err)
}

// checkExpiry returns an error if a certificate has expired. A server would start with it, but could not serve.
// cert may be nil.
func checkExpiry(cert *api.TLSStatus) error {
	if cert != nil && cert.HasExpired {
		return setting.Errorf("tls-cert", "%s", cert.Problem)
	}
	return nil
}

// listenSettings are the settings that hold a listen address.
var listenSettings = []string{"listen", "redis", "sentinel", "peer", "http", "metrics"}

// checkListenAddresses reports the addresses that a start could not bind even if no other process used
// them. It binds only temporary ports, because the server may be running. A host name passes if its lookup outlasts
// ctx, because a slow name server only delays a start.
func checkListenAddresses(ctx context.Context, f *pflag.FlagSet) error {
	var errs setting.Errors
	bound := map[string]*net.TCPAddr{}
	for _, name := range listenSettings {
		flag := f.Lookup(name)
		// The port is off, or is a Unix socket.
		if flag == nil || flag.Value.String() == "" || strings.Contains(flag.Value.String(), "/") {
			continue
		}
		at, err := probeAddress(ctx, flag.Value.String())
		if err != nil && ctx.Err() != nil && errors.As(err, new(*net.DNSError)) {
			continue
		}
		if err != nil {
			errs = append(errs, setting.Errorf(name, "cannot listen on %s: %w", flag.Value, err))
			continue
		}
		for _, other := range listenSettings {
			errs.AddIf(overlaps(at, bound[other]), name, "%s conflicts with --%s", flag.Value, other)
		}
		bound[name] = at
	}
	return errors.Join(errs...)
}

// probeAddress returns the first address that a listener would have.
func probeAddress(ctx context.Context, address string) (*net.TCPAddr, error) {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(context.Background(), "tcp", service)
	if err != nil {
		return nil, err
	}
	if host != "" { // Unlike the lookup of listen.Open, this one observes ctx
		if _, err := net.DefaultResolver.LookupHost(ctx, host); err != nil {
			return nil, err
		}
	}
	l, err := listen.Open(net.JoinHostPort(host, "0"))
	if err != nil {
		return nil, err
	}
	at := net.TCPAddr{Port: port}
	if tcp, ok := l.Addr().(*net.TCPAddr); ok {
		at.IP = tcp.IP
	}
	return &at, l.Close()
}

func overlaps(a, b *net.TCPAddr) bool {
	if b == nil || a.Port == 0 || a.Port != b.Port {
		return false
	}
	return a.IP.IsUnspecified() || b.IP.IsUnspecified() || a.IP.Equal(b.IP)
}

func formatCheck(r *checkReport) string {
	var b strings.Builder
	addLine := func(label, text string) {
		b.WriteString(render.Wrap(fmt.Sprintf("%-14s%s", label, text), strings.Repeat(" ", 14)) + "\n")
	}
	if r.Valid {
		b.WriteString("the settings are valid\n")
		if r.Certificate != "" {
			addLine("certificate", fmt.Sprintf("for %s, expires %s",
				r.Certificate, r.CertificateExpires.Format(time.DateOnly)))
		}
		limit := "none for this command"
		if r.MemoryLimit > 0 {
			limit = humanize.ExactBytes(r.MemoryLimit)
		}
		addLine("memory limit", limit)
	}
	for _, text := range r.Warnings {
		addLine("WARNING", text)
	}
	return b.String()
}

// warningCollector is a log handler that formats each warning as one line of text.
type warningCollector struct{ lines *[]string }

func (warningCollector) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}

func (c warningCollector) Handle(_ context.Context, r slog.Record) error {
	var details []string
	hint := ""
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "hint" {
			hint = "; " + a.Value.String()
		} else {
			details = append(details, a.String())
		}
		return true
	})
	line := r.Message
	if len(details) > 0 {
		line += " (" + strings.Join(details, ", ") + ")"
	}
	*c.lines = append(*c.lines, line+hint)
	return nil
}

func (c warningCollector) WithAttrs([]slog.Attr) slog.Handler { return c }

func (c warningCollector) WithGroup(string) slog.Handler { return c }
