package aggregate

import (
	"testing"
	"time"
)

func TestQuantile(t *testing.T) {
	for q, want := range map[float64]time.Duration{0: 1, 0.5: 2, 0.99: 3, 1: 3} {
		if got := Quantile([]time.Duration{3, 1, 2}, q); got != want {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if got := Quantile(nil, 0.5); got != 0 {
		t.Errorf("got %v without samples", got)
	}
}
