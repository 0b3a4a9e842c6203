package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// scriptSink records the keys and Gaps of a part as a script.
type scriptSink struct {
	words   []string
	failure *fault // May be nil
}

func (s *scriptSink) WriteKey(k *kv.Listed) error { return s.add(formatKey(k)) }
func (s *scriptSink) WriteGap(g *Gap) error       { return s.add(formatGap(g)) }
func (s *scriptSink) String() string              { return strings.Join(s.words, " ") }

func (s *scriptSink) add(word string) error {
	if s.words = append(s.words, word); s.failure == nil {
		return nil
	}
	return s.failure.next()
}

func respond(script string) io.ReadCloser {
	return io.NopCloser(bytes.NewReader(encodeScript(Header{Format: Format, Cluster: "a"}, script)))
}

// newScriptedSource returns a cluster with one part and one node, which always sends the same response. The Source
// accepts Gaps at once, and does not retry.
func newScriptedSource(script string) *Source {
	s := &Source{Cluster: "a", Parts: 1, Nodes: []string{"node"}, RetryTimeout: -1, GapTimeout: time.Second}
	s.hasSkipped.Store(true)
	s.Send = func(context.Context, string, *Request) (io.ReadCloser, error) { return respond(script), nil }
	return s
}

// slowBody delivers a response in reads that each take some time, unless the request is canceled.
type slowBody struct {
	ctx      context.Context
	body     io.Reader
	delay    time.Duration
	isClosed bool
}

func (b *slowBody) Read(p []byte) (int, error) {
	if b.delay > 0 && wait.Sleep(b.ctx, b.delay) != nil {
		return 0, context.Cause(b.ctx)
	}
	return b.body.Read(p)
}

func (b *slowBody) Close() error {
	b.isClosed = true
	return nil
}

// responseSequence sends its responses in turn, and then repeats the last one. A response is a script or a kind of
// failure. The first word "slow" delays each read by most of IdleTimeout.
type responseSequence struct {
	responses []string
	cancel    context.CancelCauseFunc
	from      []string // The first hash of each request
	bodies    []*slowBody
}

func (s *responseSequence) send(ctx context.Context, _ string, q *Request) (io.ReadCloser, error) {
	script := s.responses[min(len(s.from), len(s.responses)-1)]
	s.from = append(s.from, formatHash(q.FirstHash))
	b := &slowBody{ctx: ctx, body: strings.NewReader("")}
	switch script {
	case "refused":
		return nil, errors.New("connection refused")
	case "forbidden":
		return nil, PermanentError{errors.New("forbidden")}
	case "interrupt":
		s.cancel(errors.New("interrupted"))
		return nil, ctx.Err()
	case "empty":
	case "hang":
		b.delay = time.Hour
	case "garbage":
		b.body = strings.NewReader("garbage without a frame")
	case "foreign":
		b.body = bytes.NewReader(encodeScript(Header{Format: Format, Cluster: "b"}, ""))
	default:
		script, isSlow := strings.CutPrefix(script, "slow ")
		if b.body = respond(script); isSlow {
			b.delay = IdleTimeout - time.Second
		}
	}
	s.bodies = append(s.bodies, b)
	return b, nil
}

func TestFetchRetriesFromFirstMissingHash(t *testing.T) {
	const retries = "0 0 0 0" // Three pauses exceed the RetryTimeout
	for _, test := range []struct {
		responses       string
		last            uint64
		from, keys, err string
	}{
		{"0..max 1:a=x 1:b=x 2:c=x", 0, "0", "1:a=x 1:b=x 2:c=x", ""},
		{"0..max 1:a=x 2:b=x cut, 2..max 2:c=y", 0, "0 2", "1:a=x 2:c=y", ""},
		{"0..max 1:a=x progress/7 error, 7..max", 0, "0 7", "1:a=x", ""},
		{"0..0 0:a=x 5..max error, 5..max", 0, "0 5", "0:a=x", ""},
		{"slow 0..max 1:a=x", 0, "0", "1:a=x", ""},
		// Progress restarts the RetryTimeout.
		{"cut, cut, cut, progress/3 error, cut, cut, cut, 3..max", 0, "0 0 0 0 3 3 3 3", "", ""},
		{"refused", 0, retries, "", "connection refused"},
		{"error", 0, retries, "", "too few replicas"},
		{"empty", 0, retries, "", "empty response"},
		{"garbage", 0, retries, "", "valid header"},
		{"foreign", 0, retries, "", "another cluster"},
		{"changed/1:a=x", 0, retries, "", "sent changes"},
		{"0..max unavailable/0..9", 0, retries, "", "bucket 0 is incomplete"},
		{"hang", 0, "0", "", "no data for 20s"},
		{"forbidden", 0, "0", "", "forbidden"},
		{"refused, interrupt", 0, "0 0", "", "interrupted"},
		{"0..max max:a=x 0..max max:a=x error, forbidden", 0, "0 max", "max:a=x", "forbidden"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			nodes := &responseSequence{responses: strings.Split(test.responses, ", "), cancel: cancel}
			s := &Source{Cluster: "a", Parts: 1, Nodes: []string{"1", "2"}, Send: nodes.send}
			s.RetryTimeout = 400 * time.Millisecond
			var sink scriptSink
			err := s.FetchPart(ctx, Request{LastHash: test.last}, &sink)
			from := strings.Join(nodes.from, " ")
			if from != test.from || sink.String() != test.keys || !hasText(err, test.err) {
				t.Errorf("%+v: requested %q, and got %q, %v", test, from, &sink, err)
			}
			for _, b := range nodes.bodies {
				if !b.isClosed || b.ctx.Err() == nil {
					t.Errorf("%s: a request is still open", test.responses)
				}
			}
		})
	}
}

// Another node cannot help if the backup's own output fails.
func TestFetchStopsWhenSinkFails(t *testing.T) {
	failEachCall(t, func(f *fault) error {
		s := newScriptedSource("0..5 1:a=x 1:b=x 2:c=x 6..max 6:d=x progress/7 8:e=x unavailable/10..19 20:f=x")
		s.DataLoss = []Gap{*scanGap("lost/30..39")}
		err := s.FetchPart(t.Context(), Request{}, &scriptSink{failure: f})
		if f.calls > f.at || len(s.failedAt) > 0 {
			t.Errorf("the fetch continues after call %d has failed", f.at)
		}
		return err
	})
}

func TestDataLossIsReportedInItsOwnPart(t *testing.T) {
	s := newScriptedSource("")
	hashes := BucketRange(3, 8)
	s.Parts, s.DataLoss = 4, []Gap{{First: hashes.First, Last: hashes.Last, Bucket: 3, Cause: GapLost}}
	for part := range s.Parts {
		s.Send = func(_ context.Context, _ string, q *Request) (io.ReadCloser, error) {
			if q.KnowsDataLoss != (part == 1) {
				t.Errorf("got the request %+v", q)
			}
			return respond(""), nil
		}
		var sink scriptSink
		err := s.FetchPart(t.Context(), Request{Part: part}, &sink)
		if err != nil || len(sink.words) > 0 != (part == 1) {
			t.Errorf("part %d: got %q, %v", part, &sink, err)
		}
	}
}
