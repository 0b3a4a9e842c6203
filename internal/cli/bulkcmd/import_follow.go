package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/tools/migrate/follow"
	"unkai/internal/tools/migrate/redis"
)

const (
	// cutoverQuietPeriod is how long a cutover watches the source for writes.
	cutoverQuietPeriod = time.Second
	// cutoverStallTimeout ends a cutover that makes no progress, because the application is waiting.
	cutoverStallTimeout = 20 * time.Second
	// followLogInterval is the time between two lines of progress, if standard error is not a terminal.
	followLogInterval = 10 * time.Second
)

var errDoNotSwitch = errors.New("do not switch the application to Unkai yet")

// followRun is one execution of 'unkai import redis --follow'. While the follower runs, a second goroutine prints its
// progress and handles the signals.
//
// A source run is one process of the Redis server, for as long as it keeps its role and its replicas. A restart or a
// failover starts a new source run, which may lack earlier writes.
type followRun struct {
	app        *command.App
	opts       *command.Options
	isRunNamed bool // The operator has passed --source-run
	follower   *follow.Follower
	cancel     context.CancelCauseFunc
	cutover    chan struct{} // Closed by the first signal

	isPrompting atomic.Bool // A signal then cancels the command
	output      sync.Mutex  // Keeps the progress from overwriting a prompt

	// The second goroutine owns these fields until it ends.
	cutoverAt      time.Time
	last           follow.Status
	lastLogAt      time.Time
	lastProgressAt time.Time
}

func followRedis(ctx context.Context, app *command.App, opts *command.Options, cfg follow.Config) error {
	r := &followRun{app: app, opts: opts, isRunNamed: cfg.Source.Run != "", cutover: make(chan struct{})}
	// Ctrl-C also ends the other commands of a pipeline, such as tee, but the operator needs the cutover's result.
	command.SurviveBrokenPipes()
	app.Out, app.Err = terminalFallback{app.Out}, terminalFallback{app.Err}
	ctx, r.cancel = context.WithCancelCause(ctx)
	defer r.cancel(nil)
	cfg.Target.Connections, cfg.QuietPeriod, cfg.Confirm = importConnections, cutoverQuietPeriod, r.confirm
	var err error
	if r.follower, err = follow.New(ctx, cfg); err != nil {
		return err
	}
	defer r.follower.Close()
	if err := r.follower.Connect(ctx); err != nil {
		return explainRedisError(cfg.Source.Addr, err)
	}
	r.printLine("mirroring run " + r.follower.SourceRun() + " of the source")
	start, ended := time.Now(), make(chan struct{})
	var supervisor sync.WaitGroup
	supervisor.Go(func() { r.supervise(ended) })
	err = r.follower.Run(ctx, r.cutover)
	close(ended)
	supervisor.Wait()
	app.ShowProgress("")
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if command.IsUsageError(err) || errors.Is(err, command.ErrDeclined) {
		return err
	}
	return r.finish(err, time.Since(start))
}

func (r *followRun) supervise(ended <-chan struct{}) {
	signals, release := r.app.NotifySignals()
	defer release()
	tick := time.NewTicker(importProgressInterval)
	defer tick.Stop()
	for {
		select {
		case <-ended:
			return
		case s := <-signals:
			if !r.cutoverAt.IsZero() || r.isPrompting.Load() {
				r.cancel(command.InterruptError{Signal: s, Message: "interrupted"})
				continue
			}
			r.cutoverAt, r.lastProgressAt = time.Now(), time.Now()
			close(r.cutover)
			r.printLine("cutover: copying what is left; a second signal cancels it")
		case <-tick.C:
			s := r.follower.Status()
			r.checkCutoverProgress(&s)
			r.showStatus(&s)
			r.last = s
		}
	}
}

func (r *followRun) checkCutoverProgress(s *follow.Status) {
	switch {
	case s.Steps != r.last.Steps || r.isPrompting.Load(): // Steps grows as long as the follower makes progress
		r.lastProgressAt = time.Now()
	case !r.cutoverAt.IsZero() && time.Since(r.lastProgressAt) > cutoverStallTimeout:
		reason := "the source or Unkai does not respond"
		if s.Problem != nil {
			reason = s.Problem.Error()
		}
		r.cancel(fmt.Errorf("the cutover has made no progress for %v: %s", cutoverStallTimeout, reason))
	}
}

// printLine prints a line on standard error. It drops the line while a prompt holds r.output.
func (r *followRun) printLine(text string) {
	if r.output.TryLock() {
		defer r.output.Unlock()
		r.app.ShowProgress("")
		r.app.PrintErr("%s\n", render.Wrap(text, "  "))
	}
}

// showStatus prints a line for each event that the operator must know of, and the progress.
func (r *followRun) showStatus(s *follow.Status) {
	if r.cutoverAt.IsZero() {
		r.showReadiness(s)
	}
	line := formatFollowStatus(s)
	hasChanged := s.Phase != r.last.Phase || (s.Problem == nil) != (r.last.Problem == nil)
	switch {
	case !r.app.Terminal && (hasChanged || time.Since(r.lastLogAt) > followLogInterval):
		r.lastLogAt = time.Now()
		r.printLine(line)
	case r.output.TryLock():
		r.app.ShowProgress(line)
		r.output.Unlock()
	}
}

// showReadiness reports whether a cutover can succeed, whenever that has changed.
func (r *followRun) showReadiness(s *follow.Status) {
	hasOtherObstacles := len(s.Obstacles) != len(r.last.Obstacles)
	if hasOtherObstacles {
		for _, obstacle := range s.Obstacles {
			r.printLine("Warning: " + obstacle.Error())
		}
	}
	switch {
	case s.Phase != follow.Following:
	case r.last.Phase == follow.Following && !hasOtherObstacles:
	case len(s.Obstacles) > 0:
		r.printLine("caught up, but the cutover would fail: keep the application running")
	default:
		r.printLine("caught up: stop the application's writes, then press Ctrl-C or send SIGTERM")
	}
}

func formatFollowStatus(s *follow.Status) string {
	lag := ""
	if !s.CurrentAt.IsZero() {
		lag = fmt.Sprintf(", lag %.1fs", time.Since(s.CurrentAt).Seconds())
	}
	scanned := fmt.Sprintf("%d of %d keys", min(s.Scanned, s.SourceKeys), s.SourceKeys)
	switch {
	case s.Problem != nil && s.Phase == follow.Reconnecting:
		return fmt.Sprintf("waiting for the source%s: %s", lag, humanize.Printable(s.Problem.Error()))
	case s.Problem != nil:
		return fmt.Sprintf("waiting for Unkai%s: %s", lag, humanize.Printable(s.Problem.Error()))
	case s.Phase == follow.Comparing:
		return "comparing: " + scanned
	case s.Phase == follow.Following:
		return fmt.Sprintf("following: %s, %d stored, %d deleted%s",
			humanize.Plural(s.Keys, "key"), s.Counts.Stored, s.Counts.Removed, lag)
	}
	return "copying: " + scanned + lag
}

// confirm names what following would change, and asks the operator.
func (r *followRun) confirm(ctx context.Context, plan *follow.Plan) error {
	r.isPrompting.Store(true)
	defer r.isPrompting.Store(false)
	r.output.Lock()
	defer r.output.Unlock()
	r.app.ShowProgress("")
	printKeys := func(format string, keys humanize.KeySample) {
		if keys.Count > 0 {
			r.app.PrintErr(format+":\n%s", humanize.Plural(keys.Count, "key"),
				formatKeyList(keys.Examples, keys.Count, "  "))
		}
	}
	printKeys("The import adds %s that only the source has", plan.Added)
	printKeys("The import overwrites %s of Unkai", plan.Overwritten)
	printKeys("The import deletes %s that only Unkai has", plan.Deleted)
	if plan.Deleted.Count > 0 {
		r.app.PrintErr("To keep the keys of another application, pass --keep-extra PREFIX.\n")
	}
	// --yes skips the prompt only together with --source-run. Otherwise a service manager could repeat the command
	// after the source has restarted and lost writes, and the import would remove those writes from Unkai too.
	if r.opts.Yes && r.isRunNamed {
		return nil
	}
	r.app.PrintErr("If the source has lost writes in a restart or a failover, Unkai may have their\n" +
		"last copy. Save it with 'unkai export' first.\n")
	if !r.app.Terminal {
		return command.UsageErrorf("to accept these changes, pass --yes --source-run %s", r.follower.SourceRun())
	}
	return confirmInterruptibly(ctx, r.app, "Continue?")
}

// finish prints the summary, and returns an error unless the application can switch.
func (r *followRun) finish(err error, elapsed time.Duration) error {
	s, report := r.follower.Status(), r.follower.Result()
	summary := ImportSummary{
		Seconds:   elapsed.Seconds(),
		Extra:     s.Extra.Count,
		KeptExtra: s.Kept,
		// The other fields of s.Counts are omitted, because they count single attempts, and a key may be copied
		// several times. The report below has each key's last state instead.
		Stored:          s.Counts.Stored,
		Removed:         s.Counts.Removed,
		Bytes:           s.Counts.Bytes,
		ExpiryShortened: s.Counts.ExpiryShortened,
	}
	summary.addRedisReport(&report)
	summary.SourceRun, summary.Evicted, summary.CanSwitch = r.follower.SourceRun(), s.Evicted, err == nil
	if !r.cutoverAt.IsZero() {
		summary.CutoverSeconds = time.Since(r.cutoverAt).Seconds()
	}
	text := formatImportSummary(&summary, nil /* rejections */, 0 /* listed */)
	if s.Kept > 0 {
		text += fmt.Sprintf("The command left alone %s with the prefixes of --keep-extra.\n",
			humanize.Plural(s.Kept, "key"))
	}
	if summary.CanSwitch {
		text += fmt.Sprintf("Unkai equals the source: %s. The cutover took %s.\nThe application can switch to Unkai.\n",
			humanize.Plural(s.Keys, "key"), render.Duration(summary.CutoverSeconds))
	}
	return errors.Join(r.app.PrintResult(r.opts.JSON, summary, text), explainFollowError(err, &s))
}

// explainFollowError adds the next step, and whether the application may switch.
func explainFollowError(err error, s *follow.Status) error {
	switch {
	case err == nil:
		return nil
	case s.Evicted > 0 && len(s.Obstacles) == 1 && errors.Is(err, s.Obstacles[0]): // Evictions are the only obstacle
		return fmt.Errorf("%w\nAll other keys are equal. Switch only if the application can recompute the evicted ones",
			err)
	case errors.Is(err, redis.ErrOtherRun):
		err = fmt.Errorf("%w\nUnkai keeps the keys that it had copied before\n%s", err, otherRunAdvice)
	case errors.Is(err, follow.ErrSourceIsWritten):
		err = fmt.Errorf("%w: find them with CLIENT LIST, and run the command again", err)
	case errors.As(err, new(*follow.ConflictError)):
		err = fmt.Errorf("%w, so following has stopped and has left that write\n"+
			"stop that client, and run the command again", err)
	}
	return errors.Join(err, errDoNotSwitch)
}
