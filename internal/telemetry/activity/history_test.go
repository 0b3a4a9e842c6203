package activity

import "testing"

func TestHistoryKeepsLastHourInOrder(t *testing.T) {
	var h History
	if got := h.All(); got.Samples == nil || len(got.Samples) != 0 {
		t.Errorf("got %+v, want an empty non-nil list", got)
	}
	for i := range int64(maxSamples + 5) {
		h.Add(Sample{i}, 1000*i)
	}
	got := h.All()
	if len(got.Samples) != maxSamples || got.EndedAt != 1000*(maxSamples+4) {
		t.Fatalf("%d samples, until %d", len(got.Samples), got.EndedAt)
	}
	for i, s := range got.Samples {
		if s[0] != int64(i+5) {
			t.Errorf("sample %d is %v", i, s)
		}
	}
}
