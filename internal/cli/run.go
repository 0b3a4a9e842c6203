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

// stopGrace is how long clients may take to get their answers when the node
// stops; less than the 10 seconds after which supervisors lose patience.
const stopGrace = 8 * time.Second

// serve runs a node, or a gateway, until a signal comes or it fails. Ready is called once it
// serves.
func (o *outside) serve(log *slog.Logger, start func(context.Context) (running, error), ready func(running)) error {
	signals, release := o.signals()
	defer release()
	n, stopped, err := launch(log, start, signals)
	if err != nil || n == nil {
		return err
	}
	if stopped {
		return halt(n, signals, log)
	}
	ready(n)
	supervised(log, daemon.SdNotifyReady)
	select {
	case s := <-signals:
		log.Info("stopping", "signal", s.String(),
			"hint", "a second signal exits immediately")
		return halt(n, signals, log)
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

// launch starts a node. A signal meanwhile makes it give up: then there is no
// node, or one that has to stop.
func launch(log *slog.Logger, start func(context.Context) (running, error), signals <-chan os.Signal) (n running, stopped bool, err error) {
	ctx, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	type result struct {
		n   running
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
		giveUp()
	}
	select {
	case r := <-started:
		if errors.Is(r.err, context.Canceled) {
			r = result{}
		}
		return r.n, true, r.err
	case s := <-signals:
		return nil, true, interrupted{s}
	}
}

// halt stops a node in an orderly way, unless a second signal comes.
func halt(n running, signals <-chan os.Signal, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	supervised(log, daemon.SdNotifyStopping)
	began := time.Now()
	done := make(chan error, 1)
	go func() { done <- n.Stop(ctx) }()
	select {
	case err := <-done:
		if own := n.Err(); !errors.Is(own, node.ErrDrained) {
			err = errors.Join(err, own)
		}
		if err != nil {
			return fmt.Errorf("stop the node: %w", err)
		}
		log.Info("stopped cleanly", "took", time.Since(began).Round(time.Millisecond))
		return nil
	case s := <-signals:
		return interrupted{s}
	}
}

// supervised tells systemd how this process is, if that has started it.
func supervised(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("failed to notify systemd", "state", state, "err", err)
	}
}
