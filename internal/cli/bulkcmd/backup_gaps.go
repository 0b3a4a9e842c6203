package bulkcmd

import (
	"fmt"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
)

// listDataLoss returns a [backup.Gap] for each suspect or lost bucket.
func listDataLoss(loss *api.DataLoss, buckets int) (gaps []backup.Gap) {
	if loss == nil {
		return nil
	}
	add := func(cause backup.GapCause, selected []int) {
		for _, b := range selected {
			r := backup.BucketRange(b, buckets)
			gaps = append(gaps, backup.Gap{First: r.First, Last: r.Last, Bucket: b, Cause: cause})
		}
	}
	add(backup.GapLost, loss.Lost)
	add(backup.GapSuspect, loss.Suspect)
	return gaps
}

// checkGaps returns an error that names what a backup or an export lacks, and what to do next.
func checkGaps(what string, from *backup.Source) error {
	groups := from.Gaps.Groups()
	if len(groups) == 0 {
		return nil
	}
	advice := "check 'unkai status', and repeat the command when all keys are available"
	if len(from.DataLoss) > 0 {
		advice = "merge the backup with 'unkai restore BACKUP --merge', run 'unkai recover --acknowledge', and repeat the command"
	}
	return fmt.Errorf("%s\nthe %s is incomplete: %s", formatGaps(groups), what, advice)
}

func formatGaps(groups []backup.GapGroup) string {
	var lines []string
	for _, g := range groups {
		effect := "keys may be missing"
		if g.HasEarlierData {
			effect = "the backup keeps the data of an earlier run"
		}
		line := fmt.Sprintf("%s (%s): %s",
			humanize.Plural(len(g.Buckets), humanize.Printable(string(g.Cause))+" bucket"), effect,
			formatNumberRanges(g.Buckets))
		if g.Cause == backup.GapUnreadableKey {
			line = fmt.Sprintf("%s in %s (%s): %s",
				humanize.Plural(g.Keys, "unreadable key"), humanize.Plural(len(g.Buckets), "bucket"), effect,
				formatNumberRanges(g.Buckets))
		}
		lines = append(lines, line)
		for _, key := range g.ExampleKeys {
			lines = append(lines, "unreadable key: "+humanize.Printable(key))
		}
		if g.FirstError != "" {
			lines = append(lines, "first error: "+humanize.Printable(strings.ReplaceAll(g.FirstError, "\n", "; ")))
		}
	}
	return strings.Join(lines, "\n")
}

// formatNumberRanges formats sorted numbers as in "1, 4-6, 9".
func formatNumberRanges(numbers []int) string {
	var ranges []string
	for i := 0; i < len(numbers); i++ {
		first := numbers[i]
		for i+1 < len(numbers) && numbers[i+1] == numbers[i]+1 {
			i++
		}
		if numbers[i] == first {
			ranges = append(ranges, strconv.Itoa(first))
		} else {
			ranges = append(ranges, fmt.Sprintf("%d-%d", first, numbers[i]))
		}
	}
	return strings.Join(ranges, ", ")
}
