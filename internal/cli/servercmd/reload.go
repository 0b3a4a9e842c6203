package servercmd

import (
	"log/slog"
	"os"
	"sync"

	"unkai/internal/base/wait"
	"unkai/internal/security/certs"
)

// reloadOnHangup makes the server with these settings reload its certificates on each SIGHUP, until
// stop is called. Call it before the server starts.
func reloadOnHangup(hangups <-chan os.Signal, log *slog.Logger, settings *certs.Settings) (stop func()) {
	requests, done := wait.NewSignal(), make(chan struct{})
	settings.Reload = requests
	hasCert := settings.Cert != ""
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-hangups:
			}
			if !hasCert {
				log.Info("received SIGHUP; there is no certificate to reload", "hint", "other settings need a restart")
				continue
			}
			log.Info("received SIGHUP; reloading the certificate", "hint", "other settings need a restart")
			requests.Notify()
		}
	})
	return func() { close(done); wg.Wait() }
}
