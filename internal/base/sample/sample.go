// Package sample summarizes the measurements of benchmarks.
package sample

import "slices"

// Values holds one value for each run of a benchmark.
type Values []float64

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
