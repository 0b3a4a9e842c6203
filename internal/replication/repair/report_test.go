package repair

import (
	"fmt"
	"testing"

	"unkai/internal/core/kv"
)

func TestReportGroupsBucketsByReason(t *testing.T) {
	var r Report
	for b := range kv.Bucket(2 * maxReasons) {
		r.addUnrepaired(b, fmt.Sprint(b%maxReasons))
	}
	for i, group := range r.Unrepaired {
		if group.Reason != fmt.Sprint(i) || group.Buckets.Len() != 2 || !group.Buckets.Has(kv.Bucket(i)) {
			t.Errorf("group %d is %+v", i, group)
		}
	}
	r.addUnrepaired(100, "one more")
	last := r.Unrepaired[len(r.Unrepaired)-1]
	if len(r.Unrepaired) != maxReasons || last.Reason != "several reasons" || last.Buckets.Len() != 3 {
		t.Errorf("beyond the limit, the groups are %+v", r.Unrepaired)
	}
}
