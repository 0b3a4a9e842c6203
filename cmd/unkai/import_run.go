package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"unkai/internal/backup"
	"unkai/internal/loader"
	"unkai/internal/records"
)

const (
	// maxBadLines is after how many an import gives up.
	maxBadLines = 100
	// importConnections share what is stored.
	importConnections = 16
	importPatience    = time.Minute
	importLooks       = 300 * time.Millisecond
)

// imported is the account of an import. Its names are released.
type imported struct {
	loader.Counts
	Gone    int64   `json:"gone"`    // had expired or were deleted when memcached was asked for them
	Deleted int64   `json:"deleted"` // in kumofs
	Older   int64   `json:"older"`   // replicas of kumofs
	Unlike  int64   `json:"unlike"`  // records that are none of kumofs, or lack the prefix
	Damaged int64   `json:"damaged"` // bytes of kumofs' files that could not be read
	Wrong   int64   `json:"wrong"`   // lines that could not be read
	Seconds float64 `json:"seconds"`
}

// errNotAll is the end of an import that lacks something.
var errNotAll = errors.New("not all is in")

// printRecords writes all records as lines.
func (o *outside) printRecords(from source) error {
	w := bufio.NewWriter(o.out)
	var line []byte
	for {
		rec, err := from.Read()
		if errors.Is(err, io.EOF) {
			return w.Flush()
		}
		if err != nil {
			return errors.Join(w.Flush(), err)
		}
		line = records.Append(line[:0], rec)
		if _, err := w.Write(line); err != nil {
			return fmt.Errorf("write the lines: %w", err)
		}
	}
}

// bringIn stores all that a source has.
func (o *outside) bringIn(ctx context.Context, left func(string, ...any) error, from source, cfg loader.Config, pace *backup.Pace, asJSON bool) error {
	cfg.Connections, cfg.Patience = importConnections, importPatience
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
		err = errors.Join(err, o.print("%s", describeImport(&a, to.Refusals())))
	}
	switch {
	case ctx.Err() != nil:
		return left("stopped in the middle: the same command goes on, and leaves what is there")
	case err != nil:
		return fmt.Errorf("%w\n%w: the same command goes on", err, errNotAll)
	case a.Refused+a.Wrong+a.Damaged > 0:
		return errNotAll
	}
	return nil
}

// importProgress is a bar and figures, in one line.
func importProgress(from source, c loader.Counts, took time.Duration) string {
	line := fmt.Sprintf("%d keys, %.0f a second", c.All(), float64(c.All())/took.Seconds())
	done, all := from.Progress()
	if all == 0 || done == 0 {
		return line
	}
	part := min(1, float64(done)/float64(all))
	return fmt.Sprintf("%s  %s, %s left", bar(part), line, span(took.Seconds()*(1-part)/part))
}

// describeImport is the account for people.
func describeImport(a *imported, refusals []loader.Refusal) string {
	var b strings.Builder
	fmt.Fprintf(&b, "stored %s, %s, in %s\n", several(int(a.Stored), "key"), amount(a.Bytes), span(a.Seconds))
	for _, l := range []struct {
		n    int64
		what string
	}{
		{a.Kept, "were there already, and stay as they are"},
		{a.Gone, "had expired or were deleted when memcached was asked for them"},
		{a.Expired, "have expired"},
		{a.Deleted, "were deleted in kumofs"},
		{a.Older, "records are replicas of others, or older"},
		{a.Unlike, "records are not as kumofs writes them with these options"},
		{a.Damaged, "bytes are damaged or missing: other replicas may have what was there"},
		{a.Several, "had several values: the one that 'get' answers is stored"},
		{a.Wrong, "lines could not be read"},
		{a.Refused, "keys were refused"},
	} {
		if l.n > 0 {
			fmt.Fprintf(&b, "  %d %s\n", l.n, l.what)
		}
	}
	for _, r := range refusals {
		b.WriteString(fold(fmt.Sprintf("    %s: %s\n", printable(string(r.Key)), printable(r.Why)), "      "))
	}
	return b.String()
}
