package redistest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Comparison sends the same random commands, transactions and scripts to Unkai and to Redis.
type Comparison struct {
	// Seed selects the requests. An even seed uses RESP2, and an odd one RESP3.
	Seed uint64
	// IsGrouped gives all keys one hash tag, so Unkai needs --hash-tags. Otherwise it needs --redis-non-atomic.
	IsGrouped bool
	// OmitsCollections leaves out lists, sets and sorted sets.
	OmitsCollections bool
}

// Run flushes both servers, and fails the test at the first reply that differs.
func (c Comparison) Run(t *testing.T, ours, theirs *Client) {
	collections := collectionTemplates
	stream := uint64(0)
	if c.IsGrouped {
		collections = collections[:3] // The general commands of lists, sets and sorted sets
		stream = 1
	}
	if c.OmitsCollections {
		collections = nil
	}
	g := &generator{Rand: rand.New(rand.NewPCG(c.Seed, stream)), isGrouped: c.IsGrouped}
	for _, g.templates = range append([][]string{keyTemplates}, collections...) {
		setup := fmt.Sprintf("RESET; HELLO %d; FLUSHALL", 2+c.Seed%2)
		ours.Want(setup, "+OK")
		theirs.Want(setup, "+OK")
		compareReplies(t, g, ours, theirs)
	}
}

// compareReplies sends pipelines of random lengths. A failure shows the last requests with the replies of Redis.
func compareReplies(t *testing.T, g *generator, ours, theirs *Client) {
	var history []string
	isUnordered := false // The reply, or a part of the reply to the next EXEC
	for range 200 {
		var requests [][]string
		for range 1 + g.IntN(2)*g.IntN(12) {
			requests = g.appendRequests(requests)
		}
		got, want := ours.Pipeline(requests...), theirs.Pipeline(requests...)
		for i, request := range requests {
			history = append(history, fmt.Sprintf("%q: %s", request, want[i]))
			a, b := strings.Fields(got[i]), strings.Fields(want[i])
			isUnordered = isUnordered || slices.ContainsFunc(request, hasUnorderedReply)
			if isUnordered {
				slices.Sort(a)
				slices.Sort(b)
				isUnordered = want[i] == "+QUEUED" || want[i][0] == '-'
			}
			if !slices.EqualFunc(a, b, isSameWord) {
				t.Fatalf("Redis:\n%s\nUnkai: %s", strings.Join(history[max(len(history)-10, 0):], "\n"), got[i])
			}
		}
	}
}

func hasUnorderedReply(name string) bool {
	return slices.Contains([]string{"HRANDFIELD", "KEYS", "SUNION", "SMEMBERS", "SSCAN", "SPOP", "SRANDMEMBER", "ZRANDMEMBER"}, name)
}

// isSameWord lets times in seconds or milliseconds differ by an hour.
func isSameWord(a, b string) bool {
	if a == b || a[0] != ':' || b[0] != ':' {
		return a == b
	}
	x, _ := strconv.ParseFloat(a[1:], 64)
	y, _ := strconv.ParseFloat(b[1:], 64)
	isTime := x > 1e7 && x < 1e13 // The generator's TTLs and expiration times
	tolerance := 3600.0
	if x > 1e10 { // Milliseconds
		tolerance *= 1000
	}
	return isTime && math.Abs(x-y) < tolerance
}
