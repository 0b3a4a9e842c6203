package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
	"unkai/internal/tools/migrate/follow"
	"unkai/internal/tools/migrate/loader"
)

const (
	// cutoverQuietPeriod is how long a cutover watches the source for writes.
	cutoverQuietPeriod = time.Second
	// cutoverStallTimeout ends a cutover that makes no progress, because the application is waiting.
	cutoverStallTimeout = 20 * time.Second
	// followLogInterval is the time between two lines of progress, if standard error is not a terminal.
	followLogInterval = 10 * time.Second
)

var (
	errDoNotSwitch     = errors.New("do not switch the application to Unkai yet")
	errSourceHasShrunk = errors.New("the source lacks most of Unkai's keys, so the command has not deleted them\n" +
		"to keep them, save them with 'unkai export', and restore the source\n" +
		"to delete them, run the command again with --yes --allow-shrink")
)

// followRun is one run of 'unkai import redis --follow'. While the follower runs, a second goroutine prints its
// progress and handles the signals.
type followRun struct {
	app         *app
	opts        *clientOptions
	overwrite   bool // The operator has accepted that keys are overwritten
	allowShrink bool // The operator has accepted that the source lacks most keys at the start
	follower    *follow.Follower
	cancel      context.CancelCauseFunc
	cutover     chan struct{} // Closed by the first signal

	isPrompting atomic.Bool // A signal then cancels the command
	output      sync.Mutex  // Keeps the progress from overwriting a prompt

	// The second goroutine owns these fields until it ends.
	cutoverAt      time.Time
	last           follow.Status
	lastLogAt      time.Time
	lastProgressAt time.Time
}

func followRedis(ctx context.Context, app *app, opts *clientOptions, cfg follow.Config, allowShrink bool) error {
	r := &followRun{
		app:         app,
		opts:        opts,
		overwrite:   cfg.Target.Overwrite,
		allowShrink: allowShrink,
		cutover:     make(chan struct{}),
	}
	ctx, r.cancel = context.WithCancelCause(ctx)
	defer r.cancel(nil)
	cfg.Target.Connections, cfg.QuietPeriod, cfg.Confirm = importConnections, cutoverQuietPeriod, r.confirm
	var err error
	if r.follower, err = follow.New(ctx, cfg); err != nil {
		return err
	}
	defer r.follower.Close()
	if err := r.follower.Connect(ctx); err != nil {
		return explainRedisError(cfg.Source.Addr, err, followPermissions)
	}
	start, ended := time.Now(), make(chan struct{})
	var supervisor sync.WaitGroup
	supervisor.Go(func() { r.supervise(ended) })
	err = r.follower.Run(ctx, r.cutover)
	close(ended)
	supervisor.Wait()
	app.showProgress("")
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if isUsageError(err) || errors.Is(err, errDeclined) || errors.Is(err, errSourceHasShrunk) {
		return err
	}
	return r.finish(err, time.Since(start))
}

func (r *followRun) supervise(ended <-chan struct{}) {
	signals, release := r.app.notifySignals()
	defer release()
	tick := time.NewTicker(importProgressInterval)
	defer tick.Stop()
	for {
		select {
		case <-ended:
			return
		case s := <-signals:
			if !r.cutoverAt.IsZero() || r.isPrompting.Load() {
				r.cancel(interruptError{signalError{s}, "interrupted"})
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
	case s.Steps != r.last.Steps || r.isPrompting.Load():
		r.lastProgressAt = time.Now()
	case !r.cutoverAt.IsZero() && time.Since(r.lastProgressAt) > cutoverStallTimeout:
		reason := "the source or Unkai does not respond"
		if s.Problem != nil {
			reason = s.Problem.Error()
		}
		r.cancel(fmt.Errorf("the cutover has made no progress for %v: %s", cutoverStallTimeout, reason))
	}
}

func (r *followRun) printLine(text string) {
	if r.output.TryLock() {
		defer r.output.Unlock()
		r.app.showProgress("")
		r.app.printErr("%s\n", render.Wrap(text, "  "))
	}
}

// showStatus prints a line for each event that the operator must know of, and the progress.
func (r *followRun) showStatus(s *follow.Status) {
	if s.Phase == follow.Following && r.last.Phase != follow.Following && r.cutoverAt.IsZero() {
		r.printLine("caught up: stop the application's writes, then press Ctrl-C or send SIGTERM")
	}
	if s.Uncopied > 0 && r.last.Uncopied == 0 {
		r.printLine("Warning: the cutover will fail while a key cannot be copied, such as " + s.LastUncopied)
	}
	if s.Extra.Count > 0 && r.last.Extra.Count == 0 {
		r.printLine(fmt.Sprintf("Warning: a client has created %q in Unkai. The cutover will fail unless you "+
			"delete such keys, or start again with --keep-extra PREFIX.", s.Extra.Examples[0]))
	}
	line := formatFollowStatus(s)
	hasChanged := s.Phase != r.last.Phase || (s.Problem == nil) != (r.last.Problem == nil)
	switch {
	case !r.app.terminal && (hasChanged || time.Since(r.lastLogAt) > followLogInterval):
		r.lastLogAt = time.Now()
		r.printLine(line)
	case r.output.TryLock():
		r.app.showProgress(line)
		r.output.Unlock()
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

// confirm names what following would destroy, and asks the operator.
func (r *followRun) confirm(ctx context.Context, plan *follow.Plan) error {
	r.isPrompting.Store(true)
	defer r.isPrompting.Store(false)
	r.output.Lock()
	defer r.output.Unlock()
	r.app.showProgress("")
	var b strings.Builder
	switch {
	case plan.IsRestart:
		fmt.Fprintf(&b, "The source has restarted with %d of the %d keys that Unkai has copied.\n"+
			"Following it would delete the others, of which Unkai may have the last copy.\n",
			plan.Drop.After, plan.Drop.Before)
	case plan.Drop != nil:
		fmt.Fprintf(&b, "The source has %s, and Unkai has %d. Unkai may have the last copy.\n",
			humanize.Plural(plan.Drop.After, "key"), plan.Drop.Before)
	}
	if n := plan.Overwritten.Count; n > 0 {
		fmt.Fprintf(&b, "Following overwrites %s of Unkai:\n%s",
			humanize.Plural(n, "key"), formatKeyList(plan.Overwritten.Examples, n, "  "))
	}
	if n := plan.Deleted.Count; n > 0 {
		fmt.Fprintf(&b, "Following deletes %s that only Unkai has:\n%s",
			humanize.Plural(n, "key"), formatKeyList(plan.Deleted.Examples, n, "  "))
		b.WriteString("To keep the keys of another application, pass --keep-extra PREFIX.\n")
	}
	r.app.printErr("%s", b.String())
	// No flag accepts a restart, because the operator passed the flags before it. --yes does not accept a drop at the
	// start either, because a service manager may repeat the command after that restart.
	isDropAccepted := plan.Drop == nil || (r.allowShrink && !plan.IsRestart)
	onlyOverwrites := plan.Deleted.Count == 0
	switch {
	case !isDropAccepted && !r.app.terminal:
		return errSourceHasShrunk
	case !isDropAccepted:
	case r.opts.yes, r.overwrite && onlyOverwrites:
		return nil
	}
	return confirmInterruptibly(ctx, r.app, "Continue?")
}

// finish prints the summary, and returns an error unless the application can switch.
func (r *followRun) finish(err error, elapsed time.Duration) error {
	s, report := r.follower.Status(), r.follower.Result()
	summary := importSummary{Seconds: elapsed.Seconds(), Extra: s.Extra.Count, KeptExtra: s.Kept}
	// The other counts describe single attempts, whereas the report has each key's last state.
	summary.Counts = loader.Counts{
		Stored:          s.Counts.Stored,
		Removed:         s.Counts.Removed,
		Bytes:           s.Counts.Bytes,
		ExpiryExtended:  s.Counts.ExpiryExtended,
		ExpiryShortened: s.Counts.ExpiryShortened,
	}
	summary.addRedisReport(&report)
	if !r.cutoverAt.IsZero() {
		summary.CutoverSeconds = time.Since(r.cutoverAt).Seconds()
	}
	switch {
	case errors.Is(err, follow.ErrSourceIsWritten):
		err = fmt.Errorf("%w: find them with CLIENT LIST, and run the command again with --yes", err)
	case errors.As(err, new(*follow.ConflictError)):
		err = fmt.Errorf("%w, so following has stopped and has left that write\n"+
			"stop that client, and run the command again", err)
	case err == nil && s.Extra.Count > 0:
		err = fmt.Errorf("clients have created %s in Unkai, such as %q: stop them, or pass --keep-extra PREFIX",
			humanize.Plural(s.Extra.Count, "key"), s.Extra.Examples[0])
	}
	err = errors.Join(err, summary.checkComplete())
	summary.Evicted = s.Evicted // After checkComplete, whose advice is for memcached
	summary.CanSwitch = err == nil && s.Evicted == 0
	text := formatImportSummary(&summary, nil /* rejections */, 0 /* listed */)
	if s.Kept > 0 {
		text += fmt.Sprintf("The command left alone %s with the prefixes of --keep-extra.\n",
			humanize.Plural(s.Kept, "key"))
	}
	switch {
	case summary.CanSwitch:
		text += fmt.Sprintf("Unkai equals the source: %s. The cutover took %s.\nThe application can switch to Unkai.\n",
			humanize.Plural(s.Keys, "key"), render.Duration(summary.CutoverSeconds))
	case err == nil:
		err = fmt.Errorf("the caches of Unkai have evicted %s of the source. All other keys are equal\n"+
			"switch only if the application can recompute the evicted keys\n"+
			"otherwise raise the caches' --max-bytes, and run the command again", humanize.Plural(s.Evicted, "key"))
	default:
		err = errors.Join(err, errDoNotSwitch)
	}
	return errors.Join(r.app.printResult(r.opts.json, summary, text), err)
}
