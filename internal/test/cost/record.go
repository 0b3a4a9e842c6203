package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
)

// counts are the costs of one request, by the name of the metric.
type counts map[string]float64

// record holds the counts of each load.
type record map[string]counts

// metric is one kind of count.
type metric struct {
	name, title string
	// tolerance is the share by which a count may exceed the recorded one.
	tolerance float64
	// slack is a rise that never fails the check. It matters only for a small count.
	slack float64
}

const (
	workTolerance = 0.02
	// missTolerance is wider, because any change moves data to other sets of the simulated caches.
	missTolerance = 0.1
)

var metrics = []metric{
	{"instructions", "Instructions", workTolerance, 0},
	{"l1_misses", "L1 data misses", missTolerance, 0},
	{"l2_misses", "L2 data misses", missTolerance, 10},
	{"allocations", "Allocations", workTolerance, 0.05},
	{"allocated_bytes", "Allocated bytes", workTolerance, 16},
	{"messages", "Peer messages", workTolerance, 0.02},
	{"system_calls", "System calls", workTolerance, 0.02},
	{"peer_bytes", "Bytes to peers", workTolerance, 2},
	{"disk_bytes", "Bytes to disk", workTolerance, 2},
}

func readRecord(path string) (record, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}

func (r record) write(path string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o600)
}

// findRises describes each count of r that exceeds the recorded one by more than its tolerance. A count
// that was not recorded is treated as zero.
func (r record) findRises(recorded record) (rises []string) {
	for _, load := range allLoads {
		for _, m := range metrics {
			got, old := r[load][m.name], recorded[load][m.name]
			if got-old > max(old*m.tolerance, m.slack) {
				rises = append(rises, fmt.Sprintf("%s: %s rose from %v to %v", load, m.name, old, got))
			}
		}
	}
	return rises
}

// formatTable returns a Markdown table. Each cell includes the change from the baseline, if that has the count.
func (r record) formatTable(loads []string, baseline record) string {
	w := new(strings.Builder)
	fmt.Fprintf(w, "| Per request | %s |\n|---|%s\n", strings.Join(loads, " | "), strings.Repeat("---|", len(loads)))
	for _, m := range metrics {
		fmt.Fprintf(w, "| %s |", m.title)
		for _, load := range loads {
			got, old := r[load][m.name], baseline[load][m.name]
			decimals := 0
			if got < 100 {
				decimals = 2
			}
			fmt.Fprintf(w, " %.*f", decimals, got)
			if old > 0 {
				fmt.Fprintf(w, " (%+.1f %%)", 100*(got/old-1))
			}
			fmt.Fprint(w, " |")
		}
		fmt.Fprintln(w)
	}
	return w.String()
}
