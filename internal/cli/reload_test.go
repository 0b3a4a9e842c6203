package cli

import (
	"context"
	"os"
	"syscall"
	"testing"

	"unkai/internal/cli/command"
	"unkai/internal/node"
)

func TestHangupDuringStartupReloadsCertificate(t *testing.T) {
	s, p := newTestApp(), &fakeServer{done: make(chan struct{})}
	s.hangups = make(chan os.Signal)
	s.start = func(ctx context.Context, cfg node.Config) (command.Server, error) {
		for range 3 { // Repeated signals do not block
			s.hangups <- syscall.SIGHUP
		}
		<-cfg.TLS.Reload
		p.cfg = cfg
		return hookedServer{p, func() { s.signals <- syscall.SIGTERM }}, ctx.Err()
	}
	_, log := s.mustRun(t, exitOK, "serve", "--tls-cert", "node.pem")
	checkContains(t, "the log", log, "received SIGHUP; reloading", "ready for memcached clients")
}

func TestHangupDuringShutdownIsOnlyLogged(t *testing.T) {
	s := newTestApp()
	s.hangups = make(chan os.Signal)
	p := &fakeServer{stop: func(context.Context) error {
		s.hangups <- syscall.SIGHUP
		return nil
	}}
	s.useServer(p, func() { s.signals <- syscall.SIGTERM })
	_, log := s.mustRun(t, exitOK, "serve")
	checkContains(t, "the log", log, "no certificate to reload", "stopped cleanly")
}
