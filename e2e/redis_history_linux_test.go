package e2e

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// counterState models a key: a positive number, or 0 if absent, and an expiration time that is far away.
type counterState struct{ n, expiry int }

// mixedOp is a request of either protocol. apply returns the new state and the expected reply.
type mixedOp struct {
	request string // In lower case for memcached
	apply   func(s counterState) (counterState, string)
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

func newMixedOp(r *rand.Rand, key string) mixedOp {
	type state = counterState
	n, at := 1+r.IntN(1e6), 4e9+r.IntN(1e6)
	bulk := func(s state) string { return fmt.Sprintf(`$"%d"`, s.n) }
	increment := func(s state) (state, string) {
		return state{s.n + n, s.expiry}, fmt.Sprintf("*[ %s :%d ]", s.formatExpiry(), s.n+n)
	}
	ops := []mixedOp{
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
	op.request = strings.NewReplacer("$k", key, "$n", fmt.Sprint(n), "$t", fmt.Sprint(at)).Replace(op.request)
	return op
}

const replyNotApplied, replyInDoubt = "not applied", "in doubt"

// mixedClient has one connection for each protocol.
type mixedClient struct {
	t     *testing.T
	host  string
	conns map[string]*redistest.Client // By port
}

func (c *mixedClient) send(request string) string {
	port := "6379"
	if request[0] >= 'a' {
		port = "11211"
	}
	if c.conns[port] == nil {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(c.host, port), waitTimeout)
		if err != nil {
			return replyNotApplied
		}
		c.conns[port] = redistest.New(c.t, conn)
	}
	conn := c.conns[port]
	var replies []string
	for line := range strings.SplitSeq(request, "; ") {
		if port == "6379" {
			replies = append(replies, conn.Do(strings.Fields(line)...))
		} else {
			_, _ = io.WriteString(conn, line+"\r\n") // The read fails too
			replies = append(replies, conn.Receive())
		}
		if reply := replies[len(replies)-1]; reply[0] == '!' || strings.Contains(reply, replyInDoubt) || strings.Contains(reply, replyNotApplied) {
			conn.Close()
			if delete(c.conns, port); strings.Contains(reply, replyNotApplied) {
				return replyNotApplied
			}
			return replyInDoubt
		}
	}
	last := replies[len(replies)-1]
	switch {
	case !strings.HasPrefix(request, "WATCH"):
		return last
	case last == "*nil":
		return replyNotApplied
	case strings.HasSuffix(request, " "+strings.Trim(last, "*[:] ")+"; EXEC"):
		replies[1] = ":-2" // The key was absent, and WATCH does not notice if it existed in between
	}
	return "*[ " + replies[1] + strings.TrimPrefix(last, "*[")
}

func startPartitionableRedisCluster(t *testing.T, nodes int) (*cluster, *network) {
	network := newNetwork(t, nodes)
	c := &cluster{t: t, useDefaultTimeout: true, flags: []string{"--redis", ":6379"}}
	for i := range nodes {
		ip := network.hostIP(i)
		c.members = append(c.members, &member{
			process:       &process{addr: ip + ":11211", httpAddr: ip + ":11080"},
			dir:           filepath.Join(t.TempDir(), "data"),
			peer:          ip + ":11011",
			commandPrefix: network.execPrefix(i),
		})
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(nodes)
	return c, network
}

func TestMixedRedisAndMemcachedHistoriesAreLinearizable(t *testing.T) {
	testenv.SkipIfQuick(t)
	const nodes, clientsPerNode, opsPerKey = 3, 3, 60
	c, network := startPartitionableRedisCluster(t, nodes)

	var mu sync.Mutex
	histories := map[string][]porcupine.Operation{}
	var clock, completed, doubts atomic.Int64
	var stopped atomic.Bool
	var clients sync.WaitGroup
	stop := func() {
		stopped.Store(true)
		clients.Wait()
	}
	defer stop()
	seed := testSeed(t)
	for i := range nodes * clientsPerNode {
		client, r := &mixedClient{t, network.hostIP(i % nodes), map[string]*redistest.Client{}}, newRand(seed, i)
		clients.Go(func() {
			for !stopped.Load() {
				// Each operation in doubt makes a key's history much harder to check.
				key := fmt.Sprint("k", completed.Load()/opsPerKey+doubts.Load()/4)
				op, start := newMixedOp(r, key), clock.Add(1)
				reply := client.send(op.request)
				end := clock.Add(1)
				switch reply {
				case replyNotApplied:
					pause(5 * time.Millisecond)
					continue
				case replyInDoubt:
					end = math.MaxInt64
					doubts.Add(1)
				default:
					completed.Add(1)
				}
				mu.Lock()
				histories[key] = append(histories[key], porcupine.Operation{Input: op, Output: reply, Call: start, Return: end})
				mu.Unlock()
			}
		})
	}
	awaitProgress := func() {
		want := completed.Load() + 10*opsPerKey
		eventually(t, "clients make progress", func() error {
			if n := completed.Load(); n < want {
				return fmt.Errorf("%d of %d operations", n, want)
			}
			return nil
		})
	}
	for round := range testenv.ByTier(1, 9) {
		a, b, other := round%nodes, (round+1)%nodes, (round+2)%nodes
		awaitProgress()
		network.setPartition(t, linksBetween([]int{a}, []int{b, other}[round%2:])...)
		awaitProgress()
		network.setPartition(t)
		c.awaitStable(nodes)
		awaitProgress()
		c.members[b].kill(t)
		awaitProgress()
		c.startNode(b, "")
		c.awaitStable(nodes)
	}
	stop()
	t.Logf("%d operations completed, and %d are in doubt", completed.Load(), doubts.Load())
	checkMixedHistories(t, histories)
}

func checkMixedHistories(t *testing.T, histories map[string][]porcupine.Operation) {
	model := porcupine.Model{
		Init: func() any { return counterState{} },
		Step: func(state, input, output any) (bool, any) {
			next, reply := input.(mixedOp).apply(state.(counterState))
			return output == reply || output == replyInDoubt, next
		},
	}
	for key, history := range histories {
		if !porcupine.CheckOperations(model, history) {
			for _, op := range history {
				t.Logf("%d-%d %q: %s", op.Call, op.Return, op.Input.(mixedOp).request, op.Output)
			}
			t.Fatalf("the history of %s is not linearizable", key)
		}
	}
}

// slidingWindow takes the time as an argument. It returns the number of admitted requests, or 0 if it
// rejects this one.
const slidingWindow = "redis.call('zremrangebyscore',KEYS[1],'-inf','('..ARGV[1]);" +
	"if(redis.call('zcard',KEYS[1])>=100)then(redis.call)('pexpire',KEYS[1],1e7);return(0)end;" +
	"redis.call('zadd',KEYS[1],ARGV[1],ARGV[2]);return(redis.call('zcard',KEYS[1]))"

func TestSlidingWindowNeverAdmitsTooMany(t *testing.T) {
	requireFullTier(t)
	const nodes, clientsPerNode, limit = 3, 4, 100
	c, network := startPartitionableRedisCluster(t, nodes)
	var mu sync.Mutex
	admitted := map[int64]int{} // By window
	var window, requests atomic.Int64
	var stopped atomic.Bool
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopped.Store(true)
	for i := range nodes * clientsPerNode {
		client := &mixedClient{t, network.hostIP(i % nodes), map[string]*redistest.Client{}}
		clients.Go(func() {
			for !stopped.Load() {
				now := window.Load()
				switch reply := client.send(fmt.Sprintf("EVAL %s 1 k%d %d %d", slidingWindow, now%8, now, requests.Add(1))); {
				case reply == replyNotApplied, reply == replyInDoubt:
					pause(5 * time.Millisecond)
				case reply == ":0":
					window.CompareAndSwap(now, now+1)
				case reply[0] != ':':
					t.Errorf("got %s", reply)
					return
				case window.Load() < now+8: // A later window may have removed this one's members otherwise
					mu.Lock()
					if admitted[now]++; admitted[now] > limit {
						t.Errorf("window %d admitted %d requests", now, admitted[now])
					}
					mu.Unlock()
				}
			}
		})
	}
	awaitWindows := func() {
		want := window.Load() + 10
		eventually(t, "the clients fill ten windows", func() error {
			if window.Load() < want {
				return errNotYet
			}
			return nil
		})
	}
	for a := range nodes {
		network.setPartition(t, linksBetween([]int{a}, []int{(a + 1) % nodes, (a + 2) % nodes}[a%2:])...)
		awaitWindows()
		network.setPartition(t)
		c.awaitStable(nodes)
		awaitWindows()
	}
	c.members[0].kill(t)
	awaitWindows()
	t.Logf("%d requests filled %d windows", requests.Load(), window.Load())
}
