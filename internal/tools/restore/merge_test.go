package restore

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

// The cluster's time is 100, and the merge has --overwrite.
func TestMergeOfExpiredRecord(t *testing.T) {
	for name, c := range map[string]struct {
		state      api.KeyState
		expiries   []int64
		isSelected bool
		isReported bool
	}{
		"may be older":           {api.KeyDifferent, []int64{100}, false, false},
		"all siblings expired":   {api.KeyDifferent, []int64{100, 50}, false, false},
		"one sibling remains":    {api.KeyDifferent, []int64{100, 0}, true, false},
		"not yet expired":        {api.KeyDifferent, []int64{101}, true, false},
		"known to be newer":      {api.KeyOutdated, []int64{100}, true, false},
		"expired in both":        {api.KeyDeleted, []int64{100}, false, false},
		"expired in the cluster": {api.KeyDeleted, []int64{101}, false, true},
	} {
		result := api.KeyComparison{State: c.state, CAS: 7, Expiry: 500, MayPrecedeLoss: c.state == api.KeyDeleted}
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			resp := api.CompareResponse{Results: []api.KeyComparison{result}, Now: 100, ReportsRemovals: true}
			_ = json.NewEncoder(w).Encode(resp) // The Merger reports a short response
		}))
		defer node.Close()
		r := &records.Record{Key: []byte("k"), CAS: 1, Expiry: c.expiries[0]}
		for _, expiry := range c.expiries[1:] {
			r.Siblings = append(r.Siblings, kv.Item{CAS: 1, Expiry: expiry})
		}
		target := &Target{admin: adminclient.Client{Address: node.Listener.Addr().String()}}
		m := &Merger{Target: target, PreferBackup: true}
		if err := m.selectRecords(t.Context(), []*records.Record{r}); err != nil {
			t.Fatal(err)
		}
		err := m.Finish(t.Context(), false /* coversAllKeys */)
		if (len(m.selected) == 1) != c.isSelected || (err != nil) != c.isReported {
			t.Errorf("%s: selected %d records, and got %v", name, len(m.selected), err)
		}
		if c.isSelected && (r.ReplacesCAS != 7 || r.ReadExpiry != 500 || !r.HasReadExpiry) {
			t.Errorf("%s: the write has the wrong condition: %+v", name, r)
		}
	}
}

func TestMergeOfFlushedKey(t *testing.T) {
	known, firstOnly := backup.Epochs{First: 5, Last: 7}, backup.Epochs{First: 5}
	for _, c := range []struct {
		epochs      backup.Epochs
		flush       uint32
		state, want api.KeyState
		isReported  bool
	}{
		{backup.Epochs{}, 0, api.KeyMissing, api.KeyMissing, false},
		{backup.Epochs{}, 1, api.KeyMissing, api.KeyDeleted, true},
		{known, 5, api.KeyMissing, api.KeyMissing, false},
		{known, 7, api.KeyMissing, api.KeyDeleted, true},
		{known, 7, api.KeyOutdated, api.KeyOutdated, false},
		{known, 8, api.KeyMissing, api.KeyDeleted, false},
		{known, 8, api.KeyDeleted, api.KeyDeleted, false},
		{known, 8, api.KeyDifferent, api.KeyCurrent, false},
		{firstOnly, 8, api.KeyMissing, api.KeyDeleted, true},
	} {
		got := (&Merger{Epochs: c.epochs}).applyFlush(api.KeyComparison{State: c.state, FlushEpoch: c.flush})
		if got.State != c.want || got.MayPrecedeLoss != c.isReported {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// COMPAT(0.9.0): Its nodes report deleted keys as missing.
func TestMergeRefusesAnOldNode(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/recover/compare" {
			t.Errorf("the merge has requested %s", r.URL.Path)
		}
		_, _ = w.Write([]byte(`{"results":[],"now":100}`)) // The Merger reports a short response
	}))
	defer node.Close()
	target := &Target{admin: adminclient.Client{Address: node.Listener.Addr().String()}}
	m := &Merger{Target: target, Loss: new(api.DataLoss)}
	for _, err := range []error{m.Start(t.Context(), 1), m.selectRecords(t.Context(), nil)} {
		if err == nil || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("got %v", err)
		}
	}
}
