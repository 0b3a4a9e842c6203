package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"unkai/internal/cli/render"
	"unkai/internal/cli/resources"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/telemetry/logqueue"
)

// app holds the process's streams, environment and signals. Tests substitute their own.
type app struct {
	logs *logqueue.Queue // Set by the commands that run a server
	args []string        // The command line, without the program

	in            io.Reader
	out, err      io.Writer
	env           func(string) (string, bool)
	environ       func() []string // All variables, as NAME=VALUE
	terminal      bool            // Whether err is a terminal
	progressLines int             // Number of lines that showProgress wrote last
	// notifySignals delivers SIGINT and SIGTERM on caught until release is called.
	notifySignals func() (caught <-chan os.Signal, release func())
	// notifyHangups delivers SIGHUP until the process exits.
	notifyHangups func() <-chan os.Signal
	// memoryLimit returns the cgroup's memory limit in bytes, or 0 if there is none.
	memoryLimit func() int64
	// physicalMemory is the machine's memory in bytes, or 0 if it is unknown.
	physicalMemory func() int64
	startNode      func(context.Context, node.Config) (server, error)
}

// Main runs the command that args name and returns the exit code.
func Main(args []string) int {
	a := &app{
		in:            os.Stdin,
		out:           os.Stdout,
		err:           os.Stderr,
		env:           os.LookupEnv,
		environ:       os.Environ,
		terminal:      isTerminal(os.Stderr),
		notifySignals: notifyStopSignals,
		notifyHangups: func() <-chan os.Signal {
			c := make(chan os.Signal, 1)
			signal.Notify(c, syscall.SIGHUP)
			return c
		},
		memoryLimit:    func() int64 { return resources.ReadCgroupMemoryLimit(os.DirFS("/")) },
		physicalMemory: func() int64 { return resources.ReadPhysicalMemory(os.DirFS("/")) },
		startNode: func(ctx context.Context, cfg node.Config) (server, error) {
			n, err := node.Start(ctx, cfg)
			if err != nil {
				return nil, err
			}
			return n, nil
		},
	}
	return a.run(args)
}

// withSignals returns a context that SIGINT and SIGTERM cancel. After a cancellation, interrupted
// builds the command's error, which carries the signal's exit code.
func (a *app) withSignals(
	ctx context.Context,
) (_ context.Context, interrupted func(format string, args ...any) error, release func()) {
	signals, stopSignals := a.notifySignals()
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case s := <-signals:
			cancel(signalError{s})
		case <-ctx.Done():
		}
	}()
	interrupted = func(format string, args ...any) error {
		text := fmt.Sprintf(format, args...)
		if sig, ok := errors.AsType[signalError](context.Cause(ctx)); ok {
			return interruptError{sig, text}
		}
		return fmt.Errorf("%s: %w", text, ctx.Err())
	}
	return ctx, interrupted, func() { cancel(nil); stopSignals() }
}

// run executes the command line, prints any error, and returns the exit code.
func (a *app) run(args []string) int {
	a.args = args
	root := newRootCommand(a)
	root.SetArgs(append([]string{}, args...)) // nil would mean the arguments of the process
	root.SetOut(a.out)
	root.SetErr(a.err)
	cmd, err := root.ExecuteC()
	a.logs.Flush()
	if err == nil {
		return exitOK
	}
	if a.progressLines > 0 {
		a.showProgress("")
	}
	isServer := cmd.Name() == "serve" || cmd.Name() == "gateway"
	for line := range strings.SplitSeq(err.Error(), "\n") {
		line = cmd.CommandPath() + ": " + line
		if a.terminal || !isServer { // Servers may write this line to a log
			line = render.Wrap(line, "  ")
		}
		a.printErr("%s\n", line)
	}
	// Memcached clients only: adminclient adds its own advice.
	if errors.Is(err, syscall.ECONNREFUSED) && cmd.Name() != "serve" {
		a.printErr("No server is listening at that address. Start a node with 'unkai serve'.\n")
	}
	if errors.Is(err, netclient.ErrAuth) {
		a.printErr("Check the --login file and 'unkai user list'.\n")
	}
	if isUsageError(err) {
		a.printErr("See '%s --help'.\n", cmd.CommandPath())
		return exitUsage
	}
	if isConflict(err) {
		return exitConflict
	}
	isRejected := errors.Is(err, adminclient.ErrUnavailable) || errors.Is(err, adminclient.ErrNotApplied)
	if errors.Is(err, errNoQuorum) || isRejected {
		return exitNoQuorum
	}
	if errors.Is(err, adminclient.ErrKeyNotFound) {
		return exitNotFound
	}
	if errors.Is(err, adminclient.ErrInDoubt) {
		return exitInDoubt
	}
	if errors.Is(err, errSiblings) {
		return exitSiblings
	}
	if errors.Is(err, errAfterSave) {
		return exitAfterSave
	}
	if errors.Is(err, errUnverified) {
		return exitUnverified
	}
	if errors.Is(err, topology.ErrRemoved) {
		return exitRemoved
	}
	if sig, ok := errors.AsType[signalError](err); ok {
		return sig.exitCode()
	}
	return exitFailed
}
