package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"unkai/internal/cli/render"
	"unkai/internal/cli/resources"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/telemetry/logqueue"
)

// App holds the process's streams, environment and signals. Tests substitute their own.
type App struct {
	Logs *logqueue.Queue // Set by the commands that run a server
	Args []string        // The command line, without the program
	// ServerSettings names the settings of nodes and gateways, whose configuration files client commands accept.
	ServerSettings []string

	In            io.Reader
	Out, Err      io.Writer
	Env           func(string) (string, bool)
	Environ       func() []string // All variables, as NAME=VALUE
	Terminal      bool            // Whether Err is a terminal
	progressLines int             // Number of lines that ShowProgress wrote last
	// NotifySignals delivers SIGINT and SIGTERM on caught until release is called.
	NotifySignals func() (caught <-chan os.Signal, release func())
	// NotifyHangups delivers SIGHUP until the process exits.
	NotifyHangups func() <-chan os.Signal
	// MemoryLimit returns the cgroup's memory limit in bytes, or 0 if there is none.
	MemoryLimit func() int64
	// PhysicalMemory is the machine's memory in bytes, or 0 if it is unknown.
	PhysicalMemory func() int64
	StartNode      func(context.Context, node.Config) (Server, error)
}

// NewApp returns the App of this process.
func NewApp() *App {
	return &App{
		In:            os.Stdin,
		Out:           os.Stdout,
		Err:           os.Stderr,
		Env:           os.LookupEnv,
		Environ:       os.Environ,
		Terminal:      IsTerminal(os.Stderr),
		NotifySignals: notifyStopSignals,
		NotifyHangups: func() <-chan os.Signal {
			c := make(chan os.Signal, 1)
			signal.Notify(c, syscall.SIGHUP)
			return c
		},
		MemoryLimit:    func() int64 { return resources.ReadCgroupMemoryLimit(os.DirFS("/")) },
		PhysicalMemory: func() int64 { return resources.ReadPhysicalMemory(os.DirFS("/")) },
		StartNode: func(ctx context.Context, cfg node.Config) (Server, error) {
			n, err := node.Start(ctx, cfg)
			if err != nil {
				return nil, err
			}
			return n, nil
		},
	}
}

// WithSignals returns a context that SIGINT and SIGTERM cancel. After a cancellation, interrupted
// builds the command's error, which carries the signal's exit code.
func (a *App) WithSignals(
	ctx context.Context,
) (_ context.Context, interrupted func(format string, args ...any) error, release func()) {
	signals, stopSignals := a.NotifySignals()
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case s := <-signals:
			cancel(SignalError{s})
		case <-ctx.Done():
		}
	}()
	interrupted = func(format string, args ...any) error {
		text := fmt.Sprintf(format, args...)
		if sig, ok := errors.AsType[SignalError](context.Cause(ctx)); ok {
			return InterruptError{sig, text}
		}
		return fmt.Errorf("%s: %w", text, ctx.Err())
	}
	return ctx, interrupted, func() { cancel(nil); stopSignals() }
}

// Run executes the command line in the tree of root, prints any error, and returns the exit code.
func (a *App) Run(root *cobra.Command, args []string) int {
	a.Args = args
	root.SetArgs(append([]string{}, args...)) // nil would mean the arguments of the process
	root.SetOut(a.Out)
	root.SetErr(a.Err)
	cmd, err := root.ExecuteC()
	a.Logs.Flush()
	if err == nil {
		return ExitOK
	}
	if a.progressLines > 0 {
		a.ShowProgress("")
	}
	isServer := cmd.Name() == "serve" || cmd.Name() == "gateway"
	for line := range strings.SplitSeq(err.Error(), "\n") {
		line = cmd.CommandPath() + ": " + line
		if a.Terminal || !isServer { // Servers may write this line to a log
			line = render.Wrap(line, "  ")
		}
		a.PrintErr("%s\n", line)
	}
	// This advice is for memcached connections. For HTTP, adminclient replaces ECONNREFUSED with its own advice.
	if errors.Is(err, syscall.ECONNREFUSED) && cmd.Name() != "serve" {
		a.PrintErr("No server is listening at that address. Start a node with 'unkai serve'.\n")
	}
	if errors.Is(err, netclient.ErrAuth) {
		a.PrintErr("Check the --login file and 'unkai user list'.\n")
	}
	if IsUsageError(err) {
		a.PrintErr("See '%s --help'.\n", cmd.CommandPath())
	}
	return exitCode(err)
}

func exitCode(err error) int {
	sig, isSignal := errors.AsType[SignalError](err)
	isRejected := errors.Is(err, adminclient.ErrUnavailable) || errors.Is(err, adminclient.ErrNotApplied)
	switch {
	case IsUsageError(err):
		return ExitUsage
	case IsConflict(err):
		return ExitConflict
	case errors.Is(err, ErrNoQuorum), isRejected:
		return ExitNoQuorum
	case errors.Is(err, adminclient.ErrKeyNotFound):
		return ExitNotFound
	case errors.Is(err, adminclient.ErrInDoubt):
		return ExitInDoubt
	case errors.Is(err, ErrSiblings):
		return ExitSiblings
	case errors.Is(err, ErrAfterSave):
		return ExitAfterSave
	case errors.Is(err, ErrUnverified):
		return ExitUnverified
	case errors.Is(err, topology.ErrRemoved):
		return ExitRemoved
	case isSignal:
		return sig.exitCode()
	}
	return ExitFailed
}

// Server is a running node or gateway.
type Server interface {
	ClientAddr() net.Addr
	RedisAddr() net.Addr
	HTTPAddr() net.Addr
	Done() <-chan struct{}
	Err() error
	Stop(context.Context) error
}
