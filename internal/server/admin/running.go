package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// Start serves on l in a new goroutine until Close. It calls onError if serving fails.
func Start(l net.Listener, cfg Config, onError func(error)) *Server {
	return New(cfg).start(l, onError)
}

func (s *Server) start(l net.Listener, onError func(error)) *Server {
	s.wg.Go(func() {
		if err := s.Serve(l); err != nil {
			onError(fmt.Errorf("HTTP server: %w", err))
		}
	})
	return s
}

// drainTimeout is how long Close waits for requests in flight.
// It is short, so that a backup or a profile does not delay the shutdown. Close then closes their connections.
const drainTimeout = 2 * time.Second

// Close stops listening and waits up to two seconds for requests in flight.
func (s *Server) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	err := s.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // Cutting off a long request, such as a profile, is not a failure.
	}
	s.wg.Wait()
	return err
}

// Stop closes server if it was started, and otherwise its listener. Both may be nil.
func Stop(server *Server, l net.Listener) error {
	switch {
	case server != nil:
		return server.Close()
	case l != nil:
		return l.Close()
	}
	return nil
}
