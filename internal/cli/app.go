// Package cli implements the commands of the unkai binary.
package cli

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

	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// app holds the process's streams, environment and signals. Tests substitute their own.
type app struct {
	in            io.Reader
	out, err      io.Writer
	env           func(string) (string, bool)
	terminal      bool // Whether err is a terminal
	progressLines int  // Number of lines that showProgress wrote last
	// notifySignals delivers SIGINT and SIGTERM on caught until release is called.
	notifySignals func() (caught <-chan os.Signal, release func())
	startNode     func(context.Context, node.Config) (server, error)
}

// server is a running node or gateway.
type server interface {
	ClientAddr() net.Addr
	HTTPAddr() net.Addr
	Done() <-chan struct{}
	Err() error
	Stop(context.Context) error
}

// Main runs the command that args name and returns the exit code.
func Main(args []string) int {
	o := &app{
		in: os.Stdin, out: os.Stdout, err: os.Stderr, env: os.LookupEnv, terminal: isTerminal(os.Stderr),
		notifySignals: func() (<-chan os.Signal, func()) {
			c := make(chan os.Signal, 2)
			signal.Notify(c, syscall.SIGINT, syscall.SIGTERM)
			return c, func() { signal.Stop(c) }
		},
		startNode: func(ctx context.Context, cfg node.Config) (server, error) {
			n, err := node.Start(ctx, cfg)
			if err != nil {
				return nil, err
			}
			return n, nil
		},
	}
	return o.run(args)
}

// Exit codes. A command that a signal ends exits with exitSignal plus the signal number.
const (
	exitOK         = 0
	exitFailed     = 1
	exitUsage      = 2
	exitConflict   = 3 // The cluster's current state does not allow the request
	exitNoQuorum   = 4 // Some keys are unavailable
	exitUnverified = 5 // Repair could not verify some buckets
	exitRemoved    = 6 // The node was removed from the cluster; a restart cannot help
	exitSignal     = 128
)

// usageError reports an invalid argument, flag or setting.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// signalError reports that a second signal ended a graceful shutdown.
type signalError struct{ signal os.Signal }

func (e signalError) Error() string {
	return fmt.Sprintf("terminated by a second signal (%v)", e.signal)
}

func (e signalError) exitCode() int {
	if s, ok := e.signal.(syscall.Signal); ok {
		return exitSignal + int(s)
	}
	return exitSignal
}

// interruptError reports that a signal ended a command. Its message says what continues in the
// cluster or is left incomplete.
type interruptError struct {
	signalError
	message string
}

func (e interruptError) Error() string { return e.message }

func (e interruptError) Unwrap() error { return e.signalError }

// withSignals returns a context that SIGINT and SIGTERM cancel. After a cancellation, interrupted
// builds the command's error, which carries the signal's exit code.
func (o *app) withSignals(ctx context.Context) (_ context.Context, interrupted func(format string, args ...any) error, release func()) {
	signals, stopSignals := o.notifySignals()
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
		var sig signalError
		if errors.As(context.Cause(ctx), &sig) {
			return interruptError{sig, text}
		}
		return fmt.Errorf("%s: %w", text, ctx.Err())
	}
	return ctx, interrupted, func() { cancel(nil); stopSignals() }
}

// run executes the command line, prints any error, and returns the exit code.
func (o *app) run(args []string) int {
	root := o.rootCommand()
	root.SetArgs(append([]string{}, args...)) // nil would mean the arguments of the process
	root.SetOut(o.out)
	root.SetErr(o.err)
	cmd, err := root.ExecuteC()
	if err == nil {
		return exitOK
	}
	if o.progressLines > 0 {
		o.showProgress("")
	}
	for line := range strings.SplitSeq(err.Error(), "\n") {
		line = cmd.CommandPath() + ": " + line
		if o.terminal || cmd.Name() != "serve" && cmd.Name() != "gateway" { // Servers may write this line to a log
			line = Wrap(line, "  ")
		}
		o.printErr("%s\n", line)
	}
	if errors.Is(err, syscall.ECONNREFUSED) && cmd.Name() != "serve" { // Memcached clients only: adminClient adds its own advice
		o.printErr("No server is listening at that address. Start a node with 'unkai serve'.\n")
	}
	var usage usageError
	if errors.As(err, &usage) {
		o.printErr("See '%s --help'.\n", cmd.CommandPath())
		return exitUsage
	}
	var conflict conflictError
	if errors.As(err, &conflict) {
		return exitConflict
	}
	if errors.Is(err, errNoQuorum) {
		return exitNoQuorum
	}
	if errors.Is(err, errUnverified) {
		return exitUnverified
	}
	if errors.Is(err, topology.ErrRemoved) {
		return exitRemoved
	}
	var sig signalError
	if errors.As(err, &sig) {
		return sig.exitCode()
	}
	return exitFailed
}

// printNote prints a wrapped note on standard error.
func (o *app) printNote(format string, args ...any) {
	o.printErr("%s\n", Wrap("note: "+fmt.Sprintf(format, args...), "  "))
}

// printErr prints on standard error. It ignores write errors, which it could not report.
func (o *app) printErr(format string, args ...any) {
	_, _ = fmt.Fprintf(escapingWriter{o.err}, format, args...)
}
