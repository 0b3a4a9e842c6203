package lifecycle

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
)

func TestProcessClosesOnce(t *testing.T) {
	errFatal := errors.New("fatal")
	for _, test := range []struct {
		name             string
		openErr, failErr error
	}{
		{name: "stopped on request"},
		{name: "open fails", openErr: errFatal},
		{name: "a task fails during open", failErr: errFatal},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p *Process
				var reported error
				closes := 0
				p = New(Config{
					Close:     func(context.Context) error { closes++; p.StopTasks(); return nil },
					OnFailure: func(err error) { reported = err },
					Log:       slog.New(slog.DiscardHandler),
				})
				err := p.Start(t.Context(), func(context.Context) error {
					p.Go(func(ctx context.Context) { <-ctx.Done() })
					if test.failErr != nil {
						p.Fail(test.failErr)
					}
					synctest.Wait()
					if p.IsStopping() {
						t.Error("the process is stopping before open has returned")
					}
					return test.openErr
				})
				if !errors.Is(err, test.openErr) {
					t.Errorf("Start returned %v, want %v", err, test.openErr)
				}
				synctest.Wait()
				if want := test.openErr != nil || test.failErr != nil; p.IsStopping() != want {
					t.Errorf("IsStopping() = %v, want %v", p.IsStopping(), want)
				}
				if err := p.Stop(t.Context()); err != nil {
					t.Error(err)
				}
				if closes != 1 || !errors.Is(p.Err(), test.failErr) || !errors.Is(reported, test.failErr) {
					t.Errorf("closed %d times with error %v, reported %v; want once with %v", closes, p.Err(), reported, test.failErr)
				}
			})
		})
	}
}
