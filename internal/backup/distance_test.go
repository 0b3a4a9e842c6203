package backup

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// Each request to an unreachable node costs IdleTimeout, so most parts must start at other nodes.
func TestFetchAvoidsFailedNearNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parts = 30
		down, nearRequests := true, 0
		s := &Source{Nodes: []string{"near", "far1", "far2"}, RetryTimeout: time.Minute}
		s.nearNodes, s.farNodes = s.Nodes[:1], s.Nodes[1:]
		s.Send = func(ctx context.Context, node string, _ *Request) (io.ReadCloser, error) {
			if node == "near" {
				if nearRequests++; down {
					<-ctx.Done()
					return nil, ctx.Err()
				}
			}
			var b bytes.Buffer
			w, err := NewWriter(&b, &Header{Format: Format, Parts: 1})
			if err != nil {
				return nil, err
			}
			return io.NopCloser(&b), w.Close(0)
		}
		fetchParts := func() {
			nearRequests = 0
			for range parts {
				if err := s.FetchPart(t.Context(), Request{}, &Writer{w: io.Discard}); err != nil {
					t.Fatal(err)
				}
			}
		}
		if fetchParts(); nearRequests != 1 {
			t.Errorf("the unreachable node got %d requests, want 1", nearRequests)
		}
		down = false
		time.Sleep(time.Hour)
		if fetchParts(); nearRequests != parts {
			t.Errorf("the recovered node got %d requests, want %d", nearRequests, parts)
		}
	})
}
