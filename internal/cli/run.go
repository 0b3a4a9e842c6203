package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"unkai/internal/node"
)

// shutdownTimeout limits how long a stopping server waits for requests in flight. It is below the
// 10 seconds after which supervisors commonly kill a process.
const shutdownTimeout = 8 * time.Second

// runServer runs a node or gateway until it fails or a signal arrives. It calls onReady once the
// server accepts clients.
func (o *app) runServer(log *slog.Logger, start func(context.Context) (server, error), onReady func(server)) error {
	signals, release := o.notifySignals()
	defer release()
	n, stopped, err := startServer(log, start, signals)
	if err != nil || n == nil {
		return err
	}
	if stopped {
		return stopServer(n, signals, log)
	}
	onReady(n)
	notifySystemd(log, daemon.SdNotifyReady)
	select {
	case s := <-signals:
		log.Info("stopping", "signal", s.String(),
			"hint", "a second signal exits immediately")
		return stopServer(n, signals, log)
	case <-n.Done():
		err := n.Err()
		if errors.Is(err, node.ErrDrained) {
			log.Info("stopped because this node was drained and removed",
				"hint", "its data directory can be deleted")
			return nil
		}
		if err != nil {
			return fmt.Errorf("the node stopped unexpectedly: %w", err)
		}
		return errors.New("the node stopped unexpectedly")
	}
}

// startServer runs start, and cancels it if a signal arrives. In that case stopped is true, and n
// is either nil or a server that the caller must stop.
func startServer(log *slog.Logger, start func(context.Context) (server, error), signals <-chan os.Signal) (n server, stopped bool, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	type result struct {
		n   server
		err error
	}
	started := make(chan result, 1)
	go func() {
		n, err := start(ctx)
		started <- result{n, err}
	}()
	select {
	case r := <-started:
		return r.n, false, r.err
	case s := <-signals:
		log.Info("aborting startup", "signal", s.String(),
			"hint", "a second signal exits immediately")
		cancel()
	}
	select {
	case r := <-started:
		if errors.Is(r.err, context.Canceled) {
			r = result{}
		}
		return r.n, true, r.err
	case s := <-signals:
		return nil, true, signalError{s}
	}
}

// stopServer stops a server gracefully. A second signal ends the wait.
func stopServer(n server, signals <-chan os.Signal, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	notifySystemd(log, daemon.SdNotifyStopping)
	start := time.Now()
	done := make(chan error, 1)
	go func() { done <- n.Stop(ctx) }()
	select {
	case err := <-done:
		if serverErr := n.Err(); !errors.Is(serverErr, node.ErrDrained) {
			err = errors.Join(err, serverErr)
		}
		if err != nil {
			return fmt.Errorf("stop the node: %w", err)
		}
		log.Info("stopped cleanly", "took", time.Since(start).Round(time.Millisecond))
		return nil
	case s := <-signals:
		return signalError{s}
	}
}

// notifySystemd reports state to systemd, if systemd started this process.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("failed to notify systemd", "state", state, "err", err)
	}
}
