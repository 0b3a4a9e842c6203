// Package checktest checks, for tests, that Redis and memcached requests on the same keys are
// linearizable.
package checktest

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"github.com/anishathalye/porcupine"
)

// counterState models a key: a positive number, or 0 if absent, and an expiration time that is far away.
type counterState struct{ n, expiry int }

// MixedOp is a request of either protocol.
type MixedOp struct {
	// Request is in lower case for memcached. A semicolon and a space separate Redis commands.
	Request string
	key     string
	// apply returns the new state and the expected reply.
	apply func(s counterState) (counterState, string)
}

// ifPresent returns next and hit if the key exists.
func (s counterState) ifPresent(next counterState, hit, miss string) (counterState, string) {
	if s.n == 0 {
		return s, miss
	}
	return next, hit
}

func (s counterState) formatExpiry() string {
	_, reply := s.ifPresent(s, fmt.Sprint(":", cmp.Or(s.expiry, -1)), ":-2")
	return reply
}

// NewMixedOp returns a random command, script or transaction on a key.
func NewMixedOp(r *rand.Rand, key string) MixedOp {
	type state = counterState
	n, at := 1+r.IntN(1e6), 4e9+r.IntN(1e6)
	bulk := func(s state) string { return fmt.Sprintf(`$"%d"`, s.n) }
	increment := func(s state) (state, string) {
		return state{s.n + n, s.expiry}, fmt.Sprintf("*[ %s :%d ]", s.formatExpiry(), s.n+n)
	}
	// A reply is in RESP's notation: ":" starts a number, "$" a string, and "*[" an array.
	ops := []struct {
		request string
		apply   func(state) (state, string)
	}{
		{"GET $k", func(s state) (state, string) { return s.ifPresent(s, bulk(s), "$nil") }},
		{"EXPIRETIME $k", func(s state) (state, string) { return s, s.formatExpiry() }},
		{"SET $k $n EXAT $t", func(state) (state, string) { return state{n, at}, "+OK" }},
		{"SETNX $k $n", func(s state) (state, string) {
			_, reply := s.ifPresent(s, ":0", ":1")
			return cmp.Or(s, state{n, 0}), reply
		}},
		{"INCRBY $k $n", func(s state) (state, string) { return state{s.n + n, s.expiry}, fmt.Sprint(":", s.n+n) }},
		{"GETDEL $k", func(s state) (state, string) { return s.ifPresent(state{}, bulk(s), "$nil") }},
		{"GETEX $k EXAT $t", func(s state) (state, string) { return s.ifPresent(state{s.n, at}, bulk(s), "$nil") }},
		{"EXPIREAT $k $t", func(s state) (state, string) { return s.ifPresent(state{s.n, at}, ":1", ":0") }},
		{"EVAL return{redis.call('expiretime',KEYS[1]),redis.call('incrby',KEYS[1],ARGV[1])} 1 $k $n", increment},
		{"MULTI; EXPIRETIME $k; INCRBY $k $n; EXEC", increment},
		// The history records the reply to EXPIRETIME, which must still hold at EXEC.
		{"WATCH $k; EXPIRETIME $k; MULTI; INCRBY $k $n; EXEC", increment},
		{"incr $k $n", func(s state) (state, string) {
			return s.ifPresent(state{s.n + n, s.expiry}, fmt.Sprint(s.n+n), "NOT_FOUND")
		}},
		{"touch $k $t", func(s state) (state, string) { return s.ifPresent(state{s.n, at}, "TOUCHED", "NOT_FOUND") }},
		{"set $k 0 0 1\r\n7", func(state) (state, string) { return state{7, 0}, "STORED" }},
		{"delete $k", func(s state) (state, string) { return s.ifPresent(state{}, "DELETED", "NOT_FOUND") }},
	}
	op := ops[r.IntN(len(ops))]
	request := strings.NewReplacer("$k", key, "$n", fmt.Sprint(n), "$t", fmt.Sprint(at)).Replace(op.request)
	return MixedOp{Request: request, key: key, apply: op.apply}
}

const (
	replyNotApplied = "not applied"
	replyInDoubt    = "in doubt"
)

// IsFailure reports whether a reply is lost, not applied or in doubt. A lost reply starts with "!".
func IsFailure(reply string) bool {
	return strings.HasPrefix(reply, "!") || strings.Contains(reply, replyInDoubt) || isNotApplied(reply)
}

func isNotApplied(reply string) bool {
	return strings.Contains(reply, replyNotApplied) || reply == "SERVER_ERROR out of memory storing object"
}

// summarize reduces the replies to an operation to the form that its apply function returns.
func (op MixedOp) summarize(replies []string) string {
	if len(replies) == 0 {
		return replyNotApplied
	}
	last := replies[len(replies)-1]
	switch {
	case isNotApplied(last), last == "*nil": // EXEC replies with nil if a watched key has changed
		return replyNotApplied
	case slices.ContainsFunc(replies, IsFailure):
		return replyInDoubt
	case !strings.HasPrefix(op.Request, "WATCH"):
		return last
	}
	expiry := replies[1]
	// EXEC has returned the result of INCRBY. If that equals the increment in the request, INCRBY has created the key.
	if strings.HasSuffix(op.Request, " "+strings.Trim(last, "*[:] ")+"; EXEC") {
		expiry = ":-2" // The key was absent, and WATCH does not notice if it existed in between
	}
	return "*[ " + expiry + strings.TrimPrefix(last, "*[")
}

// MixedHistory collects Redis and memcached requests on the same keys. It is safe for concurrent use.
type MixedHistory struct {
	mu        sync.Mutex
	clock     int64
	completed int
	inDoubt   int
	byKey     map[string][]porcupine.Operation
}

// PickKey returns the current key of a slot. Keys change over time, because long histories and operations
// in doubt are hard to check. The keys change after every 60 completed operations, and after every 4 in
// doubt.
func (h *MixedHistory) PickKey(slot int) string {
	completed, inDoubt := h.Counts()
	return fmt.Sprintf("mixed%d.%d", slot, completed/60+inDoubt/4)
}

// Counts returns the number of operations that have a result, and of those in doubt.
func (h *MixedHistory) Counts() (completed, inDoubt int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.completed, h.inDoubt
}

// StartOp records the start of an operation. Call the returned function with the reply to each of its
// commands, or with none if the operation was not sent.
func (h *MixedHistory) StartOp(op MixedOp) func(replies []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byKey == nil {
		h.byKey = map[string][]porcupine.Operation{}
	}
	h.clock++
	start := h.clock
	return func(replies []string) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.clock++
		end, reply := h.clock, op.summarize(replies)
		switch reply {
		case replyNotApplied:
			return
		case replyInDoubt:
			end = math.MaxInt64
			h.inDoubt++
		default:
			h.completed++
		}
		h.byKey[op.key] = append(h.byKey[op.key], porcupine.Operation{
			Input:  op,
			Output: reply,
			Call:   start,
			Return: end,
		})
	}
}

// Check returns an error with the history of the first key that is not linearizable.
func (h *MixedHistory) Check() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	model := porcupine.Model{
		Init: func() any { return counterState{} },
		Step: func(state, input, output any) (bool, any) {
			next, reply := input.(MixedOp).apply(state.(counterState))
			return output == reply || output == replyInDoubt, next
		},
	}
	for _, key := range slices.Sorted(maps.Keys(h.byKey)) {
		if porcupine.CheckOperations(model, h.byKey[key]) {
			continue
		}
		var text strings.Builder
		for _, op := range h.byKey[key] {
			fmt.Fprintf(&text, "\n%d-%d %q: %s", op.Call, op.Return, op.Input.(MixedOp).Request, op.Output)
		}
		return fmt.Errorf("the history of %s is not linearizable:%s", key, &text)
	}
	return nil
}
