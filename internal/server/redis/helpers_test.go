package redis

import (
	"bytes"
	"cmp"
	"context"
	"hash/crc64"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"unkai/internal/api"
	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/script"
	"unkai/internal/telemetry/activity"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/peertest"
	"unkai/internal/test/redistest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testServer serves the Redis protocol over a map, with the real command logic.
type testServer struct {
	front  *frontend.Server
	server *Server
	top    atomic.Pointer[topology.Topology]
	now    int64
	t      *testing.T
	addr   string // Empty until a client dials

	programs   *Interpreter // See enablePrograms
	wantPanics int64

	// intercept, if set, runs before each operation. It may return the result.
	intercept         atomic.Pointer[func(*kv.Op) *kv.Result]
	batches           atomic.Int64
	batchesWithSender atomic.Int64

	mu     sync.Mutex
	items  map[string]kv.Item
	cas    uint64
	events []string
}

func newTestServer(t *testing.T, options ...func(*frontend.Config, *Config)) *testServer {
	s := &testServer{t: t, now: time.Now().UnixMilli(), items: map[string]kv.Item{}}
	s.setTopology(topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}), nil)
	shared := frontend.Config{
		Handler:     s,
		Lister:      s,
		Flush:       s.flush,
		Audit:       s.recordEvent,
		Stats:       func(string) ([]frontend.Stat, bool) { return nil, true },
		Now:         func() int64 { return s.now },
		Log:         slog.New(slog.DiscardHandler),
		Guard:       auth.New(auth.Config{Topology: s.top.Load}),
		MaxConns:    100,
		MaxValueLen: 1 << 20,
	}
	cfg := Config{Scripts: script.NewEngine(), Topology: s.view, Timeout: time.Minute}
	cfg.Network = new(peertest.Network)
	cfg.SlowLog = new(activity.SlowLog)
	for _, option := range options {
		option(&shared, &cfg)
	}
	s.front = frontendtest.New(shared)
	s.server = New(s.front, cfg)
	t.Cleanup(func() {
		err := s.front.Shutdown(context.Background())
		for s.hasQueues() { // A cycle releases its memory after it has finished its procedures
			runtime.Gosched()
		}
		stats := frontendtest.ReadStats(s.front)
		if err != nil || stats.BufferBytes != 0 || stats.Panics != s.wantPanics {
			t.Errorf("after shutdown: %v, %d bytes reserved, %d panics", err, stats.BufferBytes, stats.Panics)
		}
	})
	return s
}

func (s *testServer) hasQueues() bool {
	s.server.queues.mu.Lock()
	defer s.server.queues.mu.Unlock()
	return len(s.server.queues.byKey) > 0
}

func allowNonAtomic(_ *frontend.Config, cfg *Config) { cfg.NonAtomic = true }

func (s *testServer) view() *topology.View { return &s.top.Load().View }

func (s *testServer) setTopology(top topology.Topology, err error) {
	if err = cmp.Or(err, top.Seal()); err != nil {
		s.t.Fatal(err)
	}
	s.top.Store(&top)
}

func (s *testServer) setIntercept(f func(*kv.Op) *kv.Result) { s.intercept.Store(&f) }

// dial connects over TCP.
func (s *testServer) dial() *redistest.Client {
	if s.addr == "" {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			s.t.Fatal(err)
		}
		s.addr = ln.Addr().String()
		go func() { _ = s.front.Serve(ln, s.server.NewConn) }() // Clients notice a failure
	}
	return redistest.Dial(s.t, s.addr)
}

// pipe connects in memory. The server gets a small pipeline in one read.
func (s *testServer) pipe() *redistest.Client {
	client, server := net.Pipe()
	c := frontendtest.Admit(s.front, server)
	go c.Serve(s.server.NewConn(c))
	return redistest.New(s.t, client)
}

func (s *testServer) Do(b *kv.Batch) {
	if s.programs == nil && b.Ops[0].Kind == kv.Program { // The server then uses its queues
		for range b.Ops {
			b.Results = append(b.Results, kv.Result{Status: kv.CannotRun})
		}
		return
	}
	s.batches.Add(1)
	if b.Sender != nil {
		s.batchesWithSender.Add(1)
	}
	for len(b.Results) < len(b.Ops) {
		op := &b.Ops[len(b.Results)]
		var res *kv.Result
		if intercept := s.intercept.Load(); intercept != nil {
			res = (*intercept)(op)
		}
		if res == nil {
			res = s.apply(op)
		}
		res.Item.Value = b.Keep(res.Item.Value)
		if b.Results = append(b.Results, *res); len(b.Values) >= 128<<10 {
			return
		}
	}
}

func (s *testServer) apply(op *kv.Op) *kv.Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cas++
	op = s.route(*op)
	it, res := s.items[string(op.Key)], new(kv.Result)
	env := command.Env{Now: s.now, CAS: s.cas, MaxValueLen: 1 << 20}
	var programs command.Interpreter
	if s.programs != nil {
		programs = s.programs
	}
	switch {
	case groupcmd.Handles(s.view(), op):
		(&groupcmd.Env{Env: env, Topology: s.view(), Programs: programs}).Apply(&it, op, res, nil)
	case op.Kind == kv.Program:
		env.ApplyProgram(programs, &it, op, res, nil)
	default:
		env.ApplyInPlace(&it, op, res, nil)
	}
	it.Value = bytes.Clone(it.Value)
	s.items[string(op.Key)] = it
	if !it.Exists() {
		delete(s.items, string(op.Key))
	}
	if (op.Kind != kv.Get && op.Kind != kv.Program) || op.NoValue {
		res.Item.Value = nil
	}
	return res
}

// route addresses an operation as a gateway and its router do.
func (s *testServer) route(op kv.Op) *kv.Op {
	if op.WholeGroup {
		return &op
	}
	op.Key = s.server.addKeyPrefix(op.Key)
	if name := s.view().GroupOf(op.Key); name != nil {
		op.Key, op.Member = name, string(op.Key)
	}
	return &op
}

// listItems returns the items by their clients' keys. The caller holds s.mu.
func (s *testServer) listItems() map[string]kv.Item {
	items := map[string]kv.Item{}
	for key, it := range s.items {
		if !s.view().IsGroupName([]byte(key)) {
			items[key] = it
			continue
		}
		group, err := s.view().DecodeGroup(&it)
		if err != nil {
			s.t.Error(err)
		}
		group.RemoveExpired(s.now)
		for _, m := range group.Members {
			items[string(m.Key)] = m.Item
		}
	}
	return items
}

func (s *testServer) ListPage(_ context.Context, q *kv.List) (page kv.Page, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, it := range s.listItems() {
		hash := crc64.Checksum([]byte(key), crc64.MakeTable(crc64.ECMA))
		hasPrefix := func(prefix []byte) bool { return strings.HasPrefix(key, string(prefix)) }
		inRange := hash >= q.First && (q.Last == 0 || hash <= q.Last)
		if inRange && (len(q.Prefixes) == 0 || slices.ContainsFunc(q.Prefixes, hasPrefix)) {
			page.Keys = append(page.Keys, kv.Listed{Key: []byte(key), Hash: hash, Item: it})
		}
	}
	slices.SortFunc(page.Keys, func(a, b kv.Listed) int { return cmp.Compare(a.Hash, b.Hash) })
	if page.Done = q.Limit == 0 || len(page.Keys) <= q.Limit; !page.Done {
		page.Keys, page.Next = page.Keys[:q.Limit], page.Keys[q.Limit-1].Hash+1
	}
	return page, nil
}

func (s *testServer) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	page, err := s.ListPage(ctx, &kv.List{Prefixes: prefixes})
	return kv.Count{Keys: int64(len(page.Keys))}, err
}

func (s *testServer) flush(_ context.Context, req bulkdelete.FlushRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.items, func(key string, _ kv.Item) bool { return req.Scope.Covers([]byte(key)) })
	return nil
}

func (s *testServer) recordEvent(e api.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, e.User+":"+e.Action+":"+e.Outcome)
}
