package command

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// DuplicateSignalWindow is how long further signals count as copies of the first. A wrapper such as
// timeout(1) signals both its child and its process group, so one request to stop arrives twice.
const DuplicateSignalWindow = time.Second

// notifyStopSignals delivers SIGINT and SIGTERM, without duplicates, until release is called.
func notifyStopSignals() (caught <-chan os.Signal, release func()) {
	all := make(chan os.Signal, 2)
	distinct := make(chan os.Signal, 2)
	released := make(chan struct{})
	signal.Notify(all, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		defer signal.Stop(all)
		forwardDistinctSignals(all, distinct, released)
	}()
	return distinct, sync.OnceFunc(func() { close(released) })
}

// SurviveBrokenPipes makes a write to a closed standard error fail with EPIPE. By default, Go ends the process.
// Unlike signal.Ignore, it does not affect child processes.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// forwardDistinctSignals runs until released is closed. It always completes a signal's window,
// because an unhandled duplicate would kill a command that is about to exit cleanly.
func forwardDistinctSignals(in <-chan os.Signal, out chan<- os.Signal, released <-chan struct{}) {
	for {
		select {
		case <-released:
			return
		case s := <-in:
			select {
			case out <- s:
			default: // The command has not read the earlier signals.
			}
		}
		time.Sleep(DuplicateSignalWindow)
		for len(in) > 0 {
			<-in
		}
	}
}
