package memcache

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/server/frontend"
)

// distantHandler takes 20 ms for a batch of any size.
type distantHandler struct{ batches int }

func (h *distantHandler) Do(b *unkai.Batch) {
	h.batches++
	time.Sleep(20 * time.Millisecond)
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
	}
}

// A connection grows its read buffer for a pipeline, but only while half of the budget is free.
func TestPipelineOfLargeSetsFillsBatches(t *testing.T) {
	const sets = 100
	request := "set k 0 0 4096\r\n" + strings.Repeat("v", 4096) + "\r\n"
	for _, tc := range []struct {
		name                   string
		usedBudget             int
		minBatches, maxBatches int
	}{{"free budget", 0, 1, 2}, {"scarce budget", frontend.DefaultMaxBufferBytes/2 + 1, 25, 34}} {
		synctest.Test(t, func(t *testing.T) {
			h := new(distantHandler)
			s := frontend.New(frontend.Config{Handler: h, Now: func() int64 { return testNow }, Log: slog.New(slog.DiscardHandler), MaxConns: 1, MaxValueLen: 1 << 20})
			s.Reserve(tc.usedBudget)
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
			if used := s.Stats().BufferBytes; used != int64(tc.usedBudget) {
				t.Errorf("%s: the idle connection holds %d bytes", tc.name, used-int64(tc.usedBudget))
			}
			_ = client.Close()
			synctest.Wait()
		})
	}
}
