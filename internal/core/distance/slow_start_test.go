package distance_test

import (
	"testing"

	"unkai/internal/core/distance"
)

func TestSlowStartCountsExtraRoundTrips(t *testing.T) {
	for bytes, want := range map[int]int64{0: 0, 14_600: 0, 14_601: 1, 43_800: 1, 43_801: 2, 1 << 20: 6, 64 << 20: 12} {
		if got := distance.SlowStart(bytes, int64(1)); got != want {
			t.Errorf("%d bytes: got %d round trips, want %d", bytes, got, want)
		}
	}
}
