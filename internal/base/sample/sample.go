// Package sample summarizes the measurements of benchmarks.
package sample

import (
	"slices"
	"time"
)

// Values holds one value for each run of a benchmark.
type Values []float64

// Collect returns one metric of each run.
func Collect[T any](rounds []T, metric func(T) float64) (v Values) {
	for _, r := range rounds {
		v = append(v, metric(r))
	}
	return v
}

// Median returns the median of v, which must not be empty.
func (v Values) Median() float64 {
	sorted := slices.Sorted(slices.Values(v))
	return (sorted[(len(v)-1)/2] + sorted[len(v)/2]) / 2
}

// Divide returns each value relative to the base of the same run. It omits runs whose base is 0.
func (v Values) Divide(base Values) (ratios Values) {
	for i, b := range base {
		if b != 0 {
			ratios = append(ratios, v[i]/b)
		}
	}
	return ratios
}

// Quantile sorts latencies and returns their quantile q, or 0 if there are none.
func Quantile(latencies []time.Duration, q float64) time.Duration {
	if len(latencies) == 0 {
		return 0
	}
	slices.Sort(latencies)
	return latencies[min(int(float64(len(latencies))*q), len(latencies)-1)]
}
