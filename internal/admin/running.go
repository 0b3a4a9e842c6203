package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// RunningServer is a Server that answers until it is closed.
type RunningServer struct {
	server *Server
	ends   sync.WaitGroup
}

// Start begins to answer on l. failed hears why it cannot go on.
func Start(l net.Listener, cfg Config, failed func(error)) *RunningServer {
	r := &RunningServer{server: New(cfg)}
	r.ends.Go(func() {
		if err := r.server.Serve(l); err != nil {
			failed(fmt.Errorf("HTTP server: %w", err))
		}
	})
	return r
}

// lastPages is how long whoever is asking may take when the server closes.
const lastPages = 2 * time.Second

// Close stops listening, and waits for a moment for those who are asking.
func (r *RunningServer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), lastPages)
	defer cancel()
	err := r.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil // a profile that somebody was taking was cut off
	}
	r.ends.Wait()
	return err
}
