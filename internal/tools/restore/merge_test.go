package restore

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/clients/adminclient"
	"unkai/internal/core/errcode"
	"unkai/internal/tools/migrate/records"
)

// COMPAT(0.8.0): Its nodes report a key as current whatever its TTL. Such a merge is incomplete.
func TestMergeFailsIfTTLsWereNotCompared(t *testing.T) {
	for state, isComplete := range map[api.KeyState]bool{api.KeyCurrent: false, api.KeyMissing: true} {
		var isRecorded atomic.Bool
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var req api.CompareRequest
			var resp api.CompareResponse
			switch err := json.NewDecoder(r.Body).Decode(&req); {
			case strings.HasSuffix(r.URL.Path, "/merged"):
				isRecorded.Store(true)
			case err != nil || req.Keys[0].Observed != 0:
				w.Header().Set(api.CodeHeader, string(errcode.BadRequest))
				w.WriteHeader(http.StatusBadRequest)
			default:
				resp.Results = []api.KeyComparison{{State: state}}
			}
			_ = json.NewEncoder(w).Encode(resp) // The Merger reports a short response
		}))
		defer node.Close()
		input := []*records.Record{{Key: []byte("k"), Item: unkai.Item{Value: []byte("v"), CAS: 1}}}
		m := &Merger{Target: &Target{admin: adminclient.Client{Address: node.Listener.Addr().String()}}}
		m.Target.Report = func(string) {}
		m.Next = func() (r *records.Record, _ error) {
			if len(input) == 0 {
				return nil, io.EOF
			}
			r, input = input[0], nil
			return r, nil
		}
		var err error
		for err == nil {
			_, err = m.Read(t.Context())
		}
		if !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		err = m.Finish(t.Context(), true /* coversAllKeys */)
		namesCause := strings.Contains(fmt.Sprint(err), "TTL for 1 of the keys")
		if (err == nil) != isComplete || namesCause == isComplete || isRecorded.Load() != isComplete {
			t.Errorf("%s: got %v, and the merge is recorded: %t", state, err, isRecorded.Load())
		}
	}
}
