package bench

import (
	"testing"

	"unkai/internal/test/testenv"
)

// sessionHarness drives a session with generated replies, without a network.
type sessionHarness struct {
	session *session
	reply   []byte
	now     int64
}

func newSessionHarness(l *Workload) *sessionHarness {
	w := &worker{stats: newWorkerStats(), quota: 1 << 62}
	w.schedule = newSchedule(l, 0)
	s := newSession(l, 0, newRequestEncoder(l), newZipf(l.Keys), w)
	s.startPhase()
	return &sessionHarness{session: s}
}

func (h *sessionHarness) roundTrip(t testing.TB) {
	s := h.session
	h.now += 1000
	if !s.buildBurst(h.now) {
		t.Fatal("nothing to send")
	}
	h.reply = h.reply[:0]
	for _, req := range s.burst {
		if req.kind == opSet {
			h.reply = append(h.reply, "STORED\r\n"...)
			continue
		}
		h.reply = append(h.reply, "VALUE key:00000 0 100\r\n"...)
		putDigits(h.reply[len(h.reply)-13:][:5], req.id)
		h.reply = s.values.appendValue(h.reply, req.id, 100)
		h.reply = append(h.reply, "\r\nEND\r\n"...)
	}
	if err := s.handleReplies(h.reply, h.now+500); err != nil || !s.isIdle() {
		t.Fatal(err, s.isIdle())
	}
}

func TestSessionDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	l := DefaultWorkload()
	l.Pipeline, l.Verify, l.Distribution, l.Duration, l.Operations = 16, true, Zipf, 0, 1<<62
	h := newSessionHarness(&l)
	for range 1000 {
		h.roundTrip(t)
	}
	if n := testing.AllocsPerRun(1000, func() { h.roundTrip(t) }); n != 0 {
		t.Errorf("%v allocations for a batch", n)
	}
	if stats := h.session.worker.stats; stats.wrong+stats.failed+stats.misses != 0 {
		t.Errorf("%+v", stats)
	}
}

func TestUnsolicitedReplyIsRejected(t *testing.T) {
	l := DefaultWorkload()
	h := newSessionHarness(&l)
	h.roundTrip(t)
	if err := h.session.handleReplies([]byte("STORED\r\n"), 0); err == nil {
		t.Error("an unsolicited reply was accepted")
	}
}

// BenchmarkSession measures the client's cost per request without system calls. It includes
// generating the replies.
func BenchmarkSession(b *testing.B) {
	for _, distribution := range []string{Uniform, Zipf} {
		b.Run(distribution, func(b *testing.B) {
			l := DefaultWorkload()
			l.Pipeline, l.Distribution, l.Duration, l.Operations = 16, distribution, 0, 1<<62
			h := newSessionHarness(&l)
			if distribution == Uniform {
				h.session.generator.zipf = nil
			}
			for b.Loop() {
				for range 16 {
					h.roundTrip(b)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/256, "ns/request")
		})
	}
}

// BenchmarkClient measures the client's cost per request with system calls. The server is memcached
// if it is installed.
func BenchmarkClient(b *testing.B) {
	spec, err := FindMemcached()
	if err != nil {
		spec = fakeServerSpec("fake")
	}
	srv, err := startServer(b.Context(), spec, b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	defer func() {
		if err := srv.stop(); err != nil {
			b.Error(err)
		}
	}()
	for _, c := range []struct {
		name                     string
		goroutines               bool
		workers, conns, pipeline int
	}{
		{"system-1", false, 1, 64, 1},
		{"system-2", false, 2, 64, 1},
		{"goroutines", true, 2, 64, 1},
		{"system-1/pipelined", false, 1, 64, 16},
		{"system-2/pipelined", false, 2, 64, 16},
		{"goroutines/pipelined", true, 2, 64, 16},
	} {
		b.Run(c.name, func(b *testing.B) {
			l := DefaultWorkload()
			l.disableEpoll, l.Workers, l.Connections, l.Pipeline = c.goroutines, c.workers, c.conns, c.pipeline
			l.Operations, l.Duration, l.Endpoints = int64(b.N), 0, []string{srv.Listen}
			l.Preload = b.N == 1
			r, err := Run(b.Context(), l)
			if err != nil || r.Failed() {
				b.Fatal(err, r)
			}
			b.ReportMetric(r.ClientCPUMicros, "cpu-us/op")
			b.ReportMetric(r.Throughput, "op/s")
		})
	}
}
