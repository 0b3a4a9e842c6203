package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"unkai/internal/backup"
	"unkai/internal/migrate/loader"
	"unkai/internal/migrate/records"
)

const (
	// maxBadLines is the number of invalid lines after which an import stops.
	maxBadLines = 100
	// importConnections is the number of parallel connections.
	importConnections = 16
	importPatience    = time.Minute
	importLooks       = 300 * time.Millisecond
)

// imported is the summary of an import. Its JSON names are stable.
type imported struct {
	loader.Counts
	Gone     int64   `json:"gone"`      // expired or deleted in memcached during the import
	Deleted  int64   `json:"deleted"`   // in kumofs
	Older    int64   `json:"older"`     // duplicate or outdated kumofs replicas
	Unlike   int64   `json:"unlike"`    // not kumofs records, or not matching the options
	NoPrefix int64   `json:"no_prefix"` // those of Unlike that lack --key-prefix
	Damaged  int64   `json:"damaged"`   // bytes of kumofs' files that could not be read
	Wrong    int64   `json:"wrong"`     // lines that could not be read
	Seconds  float64 `json:"seconds"`

	Problems []backup.Problem `json:"problems,omitempty"` // the bad files of a backup
}

var errNotAll = errors.New("some data was not imported")

// incomplete returns an error that names the likely cause if any data was skipped.
func (a *imported) incomplete() error {
	var errs []error
	for _, c := range []struct {
		n     int64
		cause string
	}{
		{a.Damaged, "%d bytes are missing or corrupt: a file is probably truncated; copy it again"},
		{a.NoPrefix, "%d records do not start with --key-prefix: it must match -k of kumo-gateway"},
		{a.Unlike - a.NoPrefix, "%d records are corrupt, too large, or do not match --flags and --expire"},
		{a.WithoutSiblings, "%d keys lost their siblings: create their always-writable namespace first"},
		{a.WithoutTerms, "%d keys lost their index terms: finish upgrading the cluster first"},
	} {
		if c.n > 0 {
			errs = append(errs, fmt.Errorf(c.cause, c.n))
		}
	}
	if len(errs) == 0 && a.Rejected+a.Wrong == 0 {
		return nil
	}
	return errors.Join(append(errs, errNotAll)...)
}

// printRecords writes all records as JSON Lines.
func (o *outside) printRecords(from source) error {
	w := bufio.NewWriter(o.out)
	var line []byte
	for {
		rec, err := from.Read()
		if errors.Is(err, io.EOF) {
			var a imported
			from.Lacks(&a)
			return errors.Join(w.Flush(), a.incomplete())
		}
		if err != nil {
			return errors.Join(w.Flush(), err)
		}
		line = records.AppendJSON(line[:0], rec)
		if _, err := w.Write(line); err != nil {
			return fmt.Errorf("write output: %w", err)
		}
	}
}

// bringIn stores all records of a source and prints a summary.
func (o *outside) bringIn(ctx context.Context, left func(string, ...any) error, from source, cfg loader.Config, pace *backup.RateLimiter, asJSON bool) error {
	cfg.Connections, cfg.RetryTimeout = importConnections, importPatience
	to, err := loader.New(ctx, cfg)
	if err != nil {
		return err
	}
	if m, ok := from.(*fromMemcached); ok {
		m.UseClock(to.Clock())
	}
	began, looked := time.Now(), time.Now()
	a := imported{}
	for err == nil {
		var rec *records.Record
		rec, err = from.Read()
		var line *records.LineError
		if errors.As(err, &line) && a.Wrong < maxBadLines {
			a.Wrong++
			if a.Wrong <= 10 {
				o.redraw("")
				o.complain("%s\n", fold(err.Error(), "  "))
			}
			err = nil
			continue
		}
		if err == nil {
			pace.Wait(rec.Size())
			err = to.Add(rec)
		}
		if now := time.Now(); now.Sub(looked) > importLooks {
			looked = now
			o.redraw(importProgress(from, to.Counts(), now.Sub(began)))
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	if stop := to.Close(); err == nil || ctx.Err() != nil {
		err = stop
	}
	o.redraw("")
	a.Counts, a.Seconds = to.Counts(), time.Since(began).Seconds()
	from.Lacks(&a)
	if asJSON {
		err = errors.Join(err, o.printJSON(a))
	} else {
		err = errors.Join(err, o.print("%s", describeImport(&a, to.Rejections())))
	}
	switch {
	case ctx.Err() != nil:
		return left("interrupted: run the same command again to finish")
	case err != nil:
		return fmt.Errorf("%w\n%w: fix the cause and run the command again", err, errNotAll)
	}
	return a.incomplete()
}

// importProgress formats the progress line.
func importProgress(from source, c loader.Counts, took time.Duration) string {
	line := fmt.Sprintf("%d keys, %.0f per second", c.Total(), float64(c.Total())/took.Seconds())
	done, all := from.Progress()
	if all == 0 || done == 0 {
		return line
	}
	part := min(1, float64(done)/float64(all))
	return fmt.Sprintf("%s  %s, %s left", bar(part), line, span(took.Seconds()*(1-part)/part))
}

// describeImport formats the summary as text.
func describeImport(a *imported, refusals []loader.Rejection) string {
	var b strings.Builder
	fmt.Fprintf(&b, "stored %s, %s, in %s\n", several(int(a.Stored), "key"), amount(a.Bytes), span(a.Seconds))
	for _, l := range []struct {
		n    int64
		what string
	}{
		{a.Existing, "already existed and were not changed"},
		{a.Gone, "expired or were deleted in memcached during the import"},
		{a.Expired, "had already expired"},
		{a.Deleted, "were deleted in kumofs"},
		{a.Older, "records were duplicate or outdated replicas"},
		{a.Unlike, "records did not match the kumofs format or the options"},
		{a.Damaged, "bytes were corrupt or missing; other replicas may have the keys"},
		{a.WithoutSiblings, "were stored without their siblings"},
		{a.WithoutTerms, "were stored without their index terms"},
		{a.ExpiryExtended, "expire on 2106-02-07: the protocol has no dates from 2100 until then"},
		{a.Wrong, "lines were invalid"},
		{a.Rejected, "keys were rejected"},
	} {
		if l.n > 0 {
			fmt.Fprintf(&b, "  %d %s\n", l.n, l.what)
		}
	}
	for _, r := range refusals {
		b.WriteString(fold(fmt.Sprintf("    %s: %s\n", printable(string(r.Key)), printable(r.Reason)), "      "))
	}
	return b.String()
}
