package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"unkai/bench/internal/harness"
)

// numZones is the number of zones in TestZones, a benchmark of a cluster in distant zones (e2e/network).
const numZones = 3

// zonesRow is one row of the results of TestZones.
type zonesRow struct {
	Name string `json:"name"`
	// Values has one measurement per client: first for a node's client in each zone, then for the gateways' clients.
	Values []float64 `json:"values"`
}

// zoneOperations lists the operations that the table shows. Each has its name in TestZones and its
// label in the table.
var zoneOperations = []struct{ name, label string }{
	{"strong get", "Strong get"},
	{"strong get of 100 keys", "Strong get of 100 keys"},
	{"strong set", "Strong set"},
	{"strong set, --home", "Strong set from the `--home` zone"},
	{"always-writable get", "Always-writable get"},
	{"always-writable set", "Always-writable set"},
	{"--local get", "Get with `--local`"},
	{"--local set", "Set with `--local`"},
}

// convertZones prints the latency of each operation in each zone. It returns an error if a request
// failed, because the latencies omit such requests.
func convertZones(results []byte, out *harness.Markdown) error {
	var rows []zonesRow
	if err := json.Unmarshal(results, &rows); err != nil {
		return err
	}
	valuesByName := map[string][]float64{}
	for _, row := range rows {
		valuesByName[row.Name] = row.Values
	}
	out.Table("Operation | Zone a, p50 (ms) | p99 (ms) | Zone b, p50 (ms) | p99 (ms) | Zone c, p50 (ms) | p99 (ms)")
	for _, op := range zoneOperations {
		// The latency part of TestZones adds this row only after a failure.
		if failures := valuesByName[op.name+", failed"]; failures != nil {
			return fmt.Errorf("%s: requests failed; the counts for each client are %v", op.name, failures)
		}
		p50 := valuesByName[op.name+", p50"]
		p99 := valuesByName[op.name+", p99"]
		if len(p50) < numZones || len(p99) < numZones {
			return fmt.Errorf("%s: the latencies are missing", op.name)
		}
		cells := []string{op.label}
		for zone := range numZones {
			cells = append(cells, harness.FormatNumber(p50[zone]), harness.FormatNumber(p99[zone]))
		}
		out.Row("%s", strings.Join(cells, " | "))
	}
	return nil
}
