package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// RunningServer is a Server that runs in a background goroutine until Close.
type RunningServer struct {
	server *Server
	wg     sync.WaitGroup
}

// Start serves on l in a new goroutine. It calls onError if serving fails.
func Start(l net.Listener, cfg Config, onError func(error)) *RunningServer {
	return New(cfg).start(l, onError)
}

func (s *Server) start(l net.Listener, onError func(error)) *RunningServer {
	r := &RunningServer{server: s}
	r.wg.Go(func() {
		if err := r.server.Serve(l); err != nil {
			onError(fmt.Errorf("HTTP server: %w", err))
		}
	})
	return r
}

// drainTimeout is how long Close waits for requests in flight.
// It is short, so that a backup or a profile does not delay the shutdown. Close then closes their connections.
const drainTimeout = 2 * time.Second

// Close stops listening and waits up to two seconds for requests in flight.
func (r *RunningServer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	err := r.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // Cutting off a long request, such as a profile, is not a failure.
	}
	r.wg.Wait()
	return err
}

// Stop closes server if it was started, and otherwise its listener. Both may be nil.
func Stop(server *RunningServer, l net.Listener) error {
	switch {
	case server != nil:
		return server.Close()
	case l != nil:
		return l.Close()
	}
	return nil
}
