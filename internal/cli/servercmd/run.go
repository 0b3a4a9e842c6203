package servercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/node"
	"unkai/internal/process/lifecycle"
	"unkai/internal/telemetry/logqueue"
)

// shutdownTimeout limits how long a stopping server waits for requests in flight. It is below the
// 10 seconds after which supervisors commonly kill a process.
const shutdownTimeout = 8 * time.Second

// startFunc starts a node or gateway. Canceling its context aborts the startup, but has no effect afterwards.
type startFunc func(context.Context) (command.Server, error)

// run runs a node or gateway until it fails or a signal arrives. prepare completes the settings that load has read.
func (s *serverFlags) run(
	app *command.App, cmd *cobra.Command, load func() error, prepare func(*slog.Logger) error, start startFunc,
) error {
	hangups := app.NotifyHangups()
	if err := load(); err != nil {
		return err
	}
	// The server keeps serving if the log's reader hangs or exits.
	command.SurviveBrokenPipes()
	app.Logs = logqueue.New(app.Err)
	log := app.Logs.Logger(s.logs.newHandler(app.Logs, app.Terminal))
	s.cfg.Log, s.cfg.Version = log, lifecycle.Version
	app.WarnAboutUnknownVariables(log, cmd)
	stopReloading := reloadOnHangup(hangups, log, &s.cfg.TLS)
	defer stopReloading()
	if err := prepare(log); err != nil {
		return err
	}
	s.cfg.Launch = describeLaunch(app, cmd.Flags())
	return cancelOnSignal(app, log, func(ctx context.Context) error { return s.serve(ctx, app, start) })
}

// cancelOnSignal returns the result of serve. The first signal cancels its context, and the second ends the wait.
func cancelOnSignal(app *command.App, log *slog.Logger, serve func(context.Context) error) error {
	signals, release := app.NotifySignals()
	defer release()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- serve(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case s := <-signals:
			if ctx.Err() != nil {
				return command.SignalError{Signal: s}
			}
			log.Info("stopping", "signal", s.String(), "hint", "a second signal exits immediately")
			cancel()
		}
	}
}

// serve starts a server, and stops it when ctx ends.
func (s *serverFlags) serve(ctx context.Context, app *command.App, start startFunc) error {
	log := s.cfg.Log
	n, err := start(ctx)
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return nil
	case err != nil:
		return err
	case ctx.Err() != nil:
		return stopServer(n, log)
	}
	app.Logs.Flush() // printConnectHelp may write to the same terminal
	warnAboutOpenPorts(log, s.cfg, n)
	printConnectHelp(app, n, &s.cfg.TLS, s.logs.isText(app.Terminal), log)
	notifySystemd(log, daemon.SdNotifyReady)
	select {
	case <-ctx.Done():
		return stopServer(n, log)
	case <-n.Done():
	}
	switch err := n.Err(); {
	case errors.Is(err, node.ErrDrained):
		log.Info("stopped because this node was drained and removed", "hint", "its data directory can be deleted")
		return nil
	case err != nil:
		return fmt.Errorf("the node stopped unexpectedly: %w", err)
	}
	return errors.New("the node stopped unexpectedly")
}

// stopServer stops a server gracefully.
func stopServer(n command.Server, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	notifySystemd(log, daemon.SdNotifyStopping)
	start := time.Now()
	err := n.Stop(ctx)
	if serverErr := n.Err(); !errors.Is(serverErr, node.ErrDrained) {
		err = errors.Join(err, serverErr)
	}
	if err != nil {
		return fmt.Errorf("stop the node: %w", err)
	}
	log.Info("stopped cleanly", "took", time.Since(start).Round(time.Millisecond))
	return nil
}

// notifySystemd reports state to systemd, if systemd started this process.
func notifySystemd(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("failed to notify systemd", "state", state, "err", err)
	}
}
