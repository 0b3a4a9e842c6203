package backup

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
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

// pickedNodes returns the distinct nodes of many attempts.
func pickedNodes(s *Source, isRetry bool) string {
	var nodes []string
	for range 2 * len(s.Nodes) {
		nodes = append(nodes, s.pickNode(isRetry))
	}
	slices.Sort(nodes)
	return strings.Join(slices.Compact(nodes), "")
}

func TestDistancesDetermineNodesAndConcurrency(t *testing.T) {
	const down, hangs = -1, 1_000_000
	for _, test := range []struct {
		roundTrips  []int // Of the nodes a, b, ... in milliseconds
		limiter     *RateLimiter
		near        string
		concurrency int
	}{
		{[]int{0, 0}, nil, "ab", 3},
		{[]int{1, 6, 7}, nil, "ab", 6},
		{[]int{100, 125, 126}, nil, "ab", 2 * MaxPartsPerNode},
		{[]int{down, 4, hangs}, nil, "b", 3},
		{[]int{down, down}, nil, "ab", 3},
		{[]int{50, 50}, &RateLimiter{}, "ab", 2 * MaxPartsPerNode},
		{[]int{50, 50}, &RateLimiter{Rate: 5 * minPartRate}, "ab", 5},
		{[]int{50, 50}, &RateLimiter{Rate: 1}, "ab", 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			all := "abc"[:len(test.roundTrips)]
			s, start := &Source{Nodes: strings.Split(all, ""), Limiter: test.limiter}, time.Now()
			s.MeasureDistances(t.Context(), func(ctx context.Context, node string) error {
				if ms := test.roundTrips[node[0]-'a']; ms != down {
					return wait.Sleep(ctx, 2*time.Duration(ms)*time.Millisecond)
				}
				return errInjected
			})
			near, retried := pickedNodes(s, false), pickedNodes(s, true)
			if near != test.near || retried != all || s.Concurrency() != test.concurrency ||
				time.Since(start) > pingTimeout {
				t.Errorf("%+v: got %s, %s for retries, and the concurrency %d after %v",
					test, near, retried, s.Concurrency(), time.Since(start))
			}
		})
	}
}

func TestFirstAttemptsAvoidFailedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Source{Nodes: strings.Split("abcd", "")}
		s.nearNodes, s.farNodes = s.Nodes[:2], s.Nodes[2:]
		for i, want := range []string{"b", "cd", "d", "ab"} {
			if s.recordFailure(s.Nodes[i], false); pickedNodes(s, false) != want {
				t.Errorf("after the failure of %q: got %s, want %s", s.Nodes[:i+1], pickedNodes(s, false), want)
			}
		}
		time.Sleep(avoidFailedFor)
		if s.recordFailure("b", false); pickedNodes(s, false) != "a" {
			t.Errorf("got %s, want the near node whose failure is old", pickedNodes(s, false))
		}
	})
}
