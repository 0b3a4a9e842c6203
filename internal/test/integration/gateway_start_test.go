package integration_test

import (
	"context"
	"log/slog"
	"net/http"
	"testing"

	"unkai/internal/gateway"
	"unkai/internal/server/listen"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
)

// observedListener calls beforeResume each time that it is about to accept connections.
type observedListener struct {
	listen.PausableListener
	beforeResume func()
}

func (l observedListener) Resume() error {
	l.beforeResume()
	return l.PausableListener.Resume()
}

// A load balancer sends clients as soon as the gateway is ready, so all of its ports must be open by then.
func TestGatewayIsNotReadyBeforeItsPortsOpen(t *testing.T) {
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Log = []string{startWith(t, withDefaults).PeerAddr()}, slog.New(slog.DiscardHandler)
	cfg.Listen, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0"
	cfg.Redis = redis.Settings{Listen: "127.0.0.1:0", Scripts: script.NewEngine()}
	httpAddr, opened := "", 0
	cfg.Bind = func(address string) (listen.PausableListener, error) {
		l, err := listen.Open(address)
		if err != nil {
			return nil, err
		}
		httpAddr = l.Addr().String() // It is bound last
		return &observedListener{l, func() {
			opened++
			if code, text, err := readyz(t, httpAddr); code != http.StatusServiceUnavailable {
				t.Errorf("before client port %d opens: got %d %s, %v", opened, code, text, err)
			}
		}}, nil
	}
	g, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Stop(context.Background()); err != nil || opened != 2 {
		t.Errorf("%d ports have opened: %v", opened, err)
	}
}
