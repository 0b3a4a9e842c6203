package frontend

import (
	"fmt"
	"testing"

	"unkai/internal/core/kv"
)

func TestStatsDetailIsBounded(t *testing.T) {
	var d DetailStats
	for i := range maxDetailPrefixes + 10 {
		d.record(&kv.Op{Key: fmt.Appendf(nil, "%d:k", i)}, &kv.Result{})
	}
	if len(d.prefixes) != maxDetailPrefixes {
		t.Errorf("%d prefixes are counted", len(d.prefixes))
	}
}
