package frontend

import (
	"fmt"
	"testing"

	"unkai"
)

func TestStatsDetailIsBounded(t *testing.T) {
	var d DetailStats
	for i := range maxDetailPrefixes + 10 {
		d.record(&unkai.Op{Key: fmt.Appendf(nil, "%d:k", i)}, &unkai.Result{})
	}
	if len(d.prefixes) != maxDetailPrefixes {
		t.Errorf("%d prefixes are counted", len(d.prefixes))
	}
}
