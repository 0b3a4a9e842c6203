package main

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
)

// row is the result of one scenario on one build.
type row struct {
	Noise, Build string
	Quiet, Noisy load.Tally
	P99          time.Duration // Of the quiet tenant
	Cores        float64       // Used by the node that both tenants connect to
	PeakMemory   int64         // Of that node, in bytes

	needsNoise bool // Some requests of the noisy tenant should succeed
}

// checkRows returns an error if the new build has failed the quiet tenant. A scenario that made no noise proves
// nothing, so that is an error too.
func checkRows(rows []row) (err error) {
	for _, r := range rows {
		switch {
		case r.Build != newBuild:
		case r.Quiet.Rejected > 0:
			err = errors.Join(err, fmt.Errorf("%s: the quiet tenant got %d errors", r.Noise, r.Quiet.Rejected))
		case r.needsNoise && r.Noisy.Succeeded == 0:
			err = errors.Join(err, fmt.Errorf("%s: no noisy request succeeded: %s", r.Noise, r.Noisy.FirstRejection))
		}
	}
	return err
}

func formatErrors(t load.Tally) string { return fmt.Sprint(t.Rejected, " of ", t.Rejected+t.Succeeded) }

func (b *benchmark) Print(out *harness.Markdown) {
	out.Text("New: %s. Old: %s. Each row is one run of %v.\nErrors and p99 are the quiet tenant's.",
		b.Versions[newBuild], cmp.Or(b.Versions[oldBuild], "not measured"), b.Duration)
	out.Table("Noisy tenant | Build | Errors | p99 (ms) | Noisy tenant's errors | Cores | Peak memory (MB)")
	for _, r := range b.Rows {
		p99 := harness.FormatNumber(r.P99.Seconds() * 1000)
		out.Row("%s | %s | %s | %s | %s | %.2f | %d",
			r.Noise, r.Build, formatErrors(r.Quiet), p99, formatErrors(r.Noisy), r.Cores, r.PeakMemory/1e6)
	}
	for _, r := range b.Rows {
		if r.Quiet.Rejected > 0 {
			out.Text("The first error beside %q, on the %s build:\n`%s`", r.Noise, r.Build, r.Quiet.FirstRejection)
		}
	}
}
