package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// damagedNodes is a cluster with four buckets, each of which has one key. Each letter of a string is a node.
type damagedNodes struct {
	down string
	// readers has the nodes that can read a bucket. All nodes can read the buckets that it omits.
	readers   map[uint64]string
	cause     GapCause
	witnesses map[uint64][]string // The nodes whose response had this bucket as its first Gap
}

const testGapTimeout = 2 * time.Second

func (c *damagedNodes) newSource(nodes string) *Source {
	c.witnesses = map[uint64][]string{}
	return &Source{
		Cluster: "a", Parts: 1, Nodes: strings.Split(nodes, ""), Send: c.send,
		RetryTimeout: 10 * time.Second, GapTimeout: testGapTimeout,
	}
}

func (c *damagedNodes) send(_ context.Context, node string, q *Request) (io.ReadCloser, error) {
	if strings.Contains(c.down, node) {
		return nil, errors.New("connection refused")
	}
	script, hasGap := formatRange(q.Hashes(1)), false
	for bucket := q.FirstHash / 10; bucket < 4; bucket++ {
		switch readers, isDamaged := c.readers[bucket]; {
		case !isDamaged || strings.Contains(readers, node):
			script += fmt.Sprintf(" %d5:k=x", bucket)
		case !q.AllowGaps:
			return respond(fmt.Sprintf("%s progress/%d0 error", script, bucket)), nil
		default:
			script += fmt.Sprintf(" %s/%d0..%[2]d9", c.cause, bucket)
			if !hasGap {
				c.witnesses[bucket] = append(c.witnesses[bucket], node)
			}
			hasGap = true
		}
	}
	return respond(script), nil
}

func fetchScript(t *testing.T, s *Source) (script string, took time.Duration, err error) {
	var sink scriptSink
	start := time.Now()
	err = s.FetchPart(t.Context(), Request{}, &sink)
	return sink.String(), time.Since(start), err
}

// A bucket is skipped after GapTimeout, once five nodes or all reachable ones have each failed to read it.
func TestGapNeedsTimeoutAndWitnesses(t *testing.T) {
	for _, test := range []struct {
		nodes, down string
		cause       GapCause
		witnesses   int
	}{
		{"a", "", GapUnavailable, 1},
		{"abc", "", GapUnavailable, 3},
		{"abcd", "b", GapUnavailable, 3},
		{"abcde", "", GapUnavailable, 5},
		{"abcdefg", "", GapUnavailable, 5},
		{"abc", "", GapUnreadableKey, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &damagedNodes{down: test.down, readers: map[uint64]string{1: ""}, cause: test.cause}
			s := c.newSource(test.nodes)
			// Only the first Gap waits.
			for _, wait := range []time.Duration{testGapTimeout, 0} {
				clear(c.witnesses)
				got, took, err := fetchScript(t, s)
				isOnTime := took == wait || test.down != "" && took > wait && took < wait+time.Second
				want := "5:k=x " + string(test.cause) + "/10..19 25:k=x 35:k=x"
				if got != want || err != nil || !isOnTime {
					t.Errorf("%+v: got %q, %v after %v", test, got, err, took)
				}
				all := slices.Sorted(slices.Values(c.witnesses[1]))
				if len(all) != test.witnesses || len(slices.Compact(all)) != test.witnesses {
					t.Errorf("%+v: the witnesses are %q", test, c.witnesses[1])
				}
			}
		})
	}
}

// The witnesses of one bucket prove nothing about the next.
func TestOneReaderPreventsGap(t *testing.T) {
	for _, reader := range "abcde" {
		synctest.Test(t, func(t *testing.T) {
			c := &damagedNodes{readers: map[uint64]string{1: "", 2: string(reader)}, cause: GapUnavailable}
			got, _, err := fetchScript(t, c.newSource("abcde"))
			if got != "5:k=x unavailable/10..19 25:k=x 35:k=x" || err != nil {
				t.Errorf("node %c can read bucket 2, but got %q, %v", reader, got, err)
			}
		})
	}
}

// A partition may cut off all near nodes. A node that has never responded is no witness.
func TestWitnessesIncludeFarNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &damagedNodes{readers: map[uint64]string{1: "z"}, cause: GapUnavailable}
		s := c.newSource("abcdefgz-")
		s.nearNodes, s.farNodes = s.Nodes[:7], s.Nodes[7:8]
		s.hasSkipped.Store(true)
		if got, _, err := fetchScript(t, s); strings.Contains(got, "unavailable") || err != nil {
			t.Errorf("got %q, %v; the witnesses are %q", got, err, c.witnesses[1])
		}
	})
}

func TestRecoveredNodeIsWitnessAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Source{Nodes: []string{"a"}}
		f := &gapFilter{source: s}
		f.recordFailure("a", errInjected, false)
		time.Sleep(avoidFailedFor - time.Millisecond)
		early := f.pickWitness()
		time.Sleep(time.Millisecond)
		if late := f.pickWitness(); early != "" || late != "a" {
			t.Errorf("got %q and then %q", early, late)
		}
	})
}

// Only errors that the nodes report count towards GapTimeout, and progress restarts it.
func TestWhenGapsAreAllowed(t *testing.T) {
	const never = time.Hour
	for _, test := range []struct {
		before, after string // The response in the first second, and later
		timeout, want time.Duration
	}{
		{"error", "error", testGapTimeout, testGapTimeout},
		{"error", "progress/5 error", testGapTimeout, time.Second + testGapTimeout},
		{"cut", "error", testGapTimeout, time.Second + testGapTimeout},
		{"cut", "cut", testGapTimeout, never},
		{"error", "error", 0, never},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, start, got := new(damagedNodes).newSource("ab"), time.Now(), never
			s.GapTimeout = test.timeout
			s.Send = func(_ context.Context, _ string, q *Request) (io.ReadCloser, error) {
				if q.AllowGaps {
					got = min(got, time.Since(start))
				}
				if time.Since(start) < time.Second {
					return respond(test.before), nil
				}
				return respond(test.after), nil
			}
			if _, _, err := fetchScript(t, s); err == nil || got != test.want {
				t.Errorf("%+v: Gaps are allowed after %v, and the error is %v", test, got, err)
			}
		})
	}
}

// A retry starts after a Gap that was written, but stays within the request.
func TestRetryResumesAfterGap(t *testing.T) {
	for last, want := range map[uint64]string{0: "0 20", 19: "0 19"} {
		nodes := &responseSequence{responses: []string{"0..max unavailable/10..19 cut", ""}}
		s := newScriptedSource("")
		s.Send = nodes.send
		must(t, s.FetchPart(t.Context(), Request{LastHash: last}, new(scriptSink)))
		if got := strings.Join(nodes.from, " "); got != want {
			t.Errorf("the requests up to hash %d start at %s, want %s", last, got, want)
		}
	}
}

// The goroutines of all parts share the record of failed nodes.
func TestPartsRecordFailuresConcurrently(t *testing.T) {
	s := &Source{Nodes: []string{"a", "b"}, nearNodes: []string{"a", "b"}}
	var parts sync.WaitGroup
	for range 4 {
		parts.Go(func() { s.recordFailure("a", false) })
		parts.Go(func() { s.pickNode(false) })
		parts.Go(func() { (&gapFilter{source: s}).recordFailure("a", errInjected, false) })
		parts.Go(func() { (&gapFilter{source: s}).pickWitness() })
	}
	parts.Wait()
	if node, witness := s.pickNode(false), (&gapFilter{source: s}).pickWitness(); node != "b" || witness != "b" {
		t.Errorf("got the node %s and the witness %s, want b", node, witness)
	}
}
