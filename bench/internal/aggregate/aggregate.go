// Package aggregate extracts figures from the raw results of a benchmark.
package aggregate

import (
	"slices"
	"time"

	"unkai/internal/base/sample"
)

// Collect returns one metric of each run.
func Collect[T any](rounds []T, metric func(T) float64) (v sample.Values) {
	for _, r := range rounds {
		v = append(v, metric(r))
	}
	return v
}

// Quantile sorts latencies and returns their quantile q, or 0 if there are none.
func Quantile(latencies []time.Duration, q float64) time.Duration {
	if len(latencies) == 0 {
		return 0
	}
	slices.Sort(latencies)
	return latencies[min(int(float64(len(latencies))*q), len(latencies)-1)]
}
