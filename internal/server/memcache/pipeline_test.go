package memcache

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// slowHandler takes the same time for a batch of any size.
type slowHandler struct {
	latency time.Duration
	batches int
}

func (h *slowHandler) Do(b *kv.Batch) {
	h.batches++
	time.Sleep(h.latency)
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
}

// A connection grows its read buffer for a pipeline, but only while half of the budget is free.
func TestPipelineOfLargeSetsFillsBatches(t *testing.T) {
	const (
		sets = 100
		fast = 3 * time.Millisecond
	)
	for _, tc := range []struct {
		name                   string
		valueLen               int
		latency                time.Duration
		usedBudget             int
		minBatches, maxBatches int
	}{
		{"free budget", 4096, fast, 0, 1, 2},
		{"scarce budget", 4096, fast, account.DefaultSize/2 + 1, 25, 34},
		{"large values alone", 100_000, fast, 0, 7, 12},
	} {
		request := fmt.Sprintf("set k 0 0 %d\r\n%s\r\n", tc.valueLen, strings.Repeat("v", tc.valueLen))
		synctest.Test(t, func(t *testing.T) {
			h := &slowHandler{latency: tc.latency}
			s := frontendtest.New(frontend.Config{
				Handler:     h,
				Now:         func() int64 { return testNow },
				Log:         slog.New(slog.DiscardHandler),
				MaxConns:    1,
				MaxValueLen: 1 << 20,
			})
			s.Config().Memory.Add(tc.usedBudget)
			client, server := net.Pipe()
			go newConn(s, server).serve()
			go func() { _, _ = io.WriteString(client, strings.Repeat(request, sets)) }()
			want := strings.Repeat("STORED\r\n", sets)
			got := make([]byte, len(want))
			if _, err := io.ReadFull(client, got); err != nil || string(got) != want {
				t.Errorf("%s: got %q, %v", tc.name, got, err)
			}
			synctest.Wait()
			if h.batches < tc.minBatches || h.batches > tc.maxBatches {
				t.Errorf("%s: %d batches, want %d to %d", tc.name, h.batches, tc.minBatches, tc.maxBatches)
			}
			if used := frontendtest.ReadStats(s).BufferBytes; used != int64(tc.usedBudget) {
				t.Errorf("%s: the idle connection holds %d bytes", tc.name, used-int64(tc.usedBudget))
			}
			_ = client.Close()
			synctest.Wait()
		})
	}
}
