package limits

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// bystander is a well-behaved client that runs while other clients misbehave.
type bystander struct {
	stop chan struct{}
	done chan error
}

// startBystander starts a client that expects a correct reply to every request.
func startBystander(t *testing.T, p *harness.Process) *bystander {
	t.Helper()
	b := &bystander{make(chan struct{}), make(chan error, 1)}
	conn := harness.Connect(t, p)
	go func() {
		for i := 0; ; i++ {
			select {
			case <-b.stop:
				b.done <- nil
				return
			default:
			}
			r, err := conn.RequestOne("set bystander 0 0 8\r\n%08d\r\n", i)
			if err == nil && r != "STORED" {
				err = harness.UnexpectedReply(r)
			}
			if err == nil {
				if r, err = conn.RequestOne("mg bystander v\r\n"); err == nil && r != fmt.Sprintf("VA 8\n%08d", i) {
					err = harness.UnexpectedReply(r)
				}
			}
			if err != nil {
				b.done <- fmt.Errorf("well-behaved client: %w", err)
				return
			}
		}
	}()
	return b
}

// stopAndCheck stops the client, and fails the test if one of its requests failed.
func (b *bystander) stopAndCheck(t *testing.T) {
	t.Helper()
	close(b.stop)
	if err := <-b.done; err != nil {
		t.Error(err)
	}
}

// maxResidentBytes returns a generous RSS limit for a server with little data and misbehaving
// clients. The race detector needs extra memory.
func maxResidentBytes() int64 {
	if os.Getenv("UNKAI_E2E_RACE") == "1" {
		return 4 << 30
	}
	return 1 << 30
}

// checkHealthy checks that the server still serves requests and uses bounded memory.
func checkHealthy(t *testing.T, p *harness.Process) {
	t.Helper()
	if p.HasExited() {
		t.Fatalf("the server exited: %v", p.Cmd.ProcessState)
	}
	harness.Connect(t, p).ExpectReply(t, "set fine 0 0 1\r\nx\r\nget fine\r\n", "STORED\nVALUE fine 0 1\nx\nEND")
	if rss := p.ResidentBytes(t); rss > maxResidentBytes() {
		t.Errorf("%d MB resident", rss>>20)
	}
}

// The server tolerates requests that are truncated at any byte.
func TestTruncatedRequests(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		b := startBystander(t, p)
		requests := "set half 0 0 10\r\n0123456789\r\nget half other\r\nms half 3 c\r\nabc\r\nmg half v k\r\nincr half 1\r\n"
		for n := range len(requests) {
			conn, err := harness.Dial(p)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write([]byte(requests[:n])); err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		b.stopAndCheck(t)
		checkHealthy(t, p)
	})
}

// The server tolerates random bytes mixed with protocol tokens.
func TestGarbageInput(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		b := startBystander(t, p)
		r := harness.NewRand(harness.Seed(t), 0)
		words := []string{"get", "set", "ms", "mg", "ma", "md", "k", "0", "1", "-1", "99999999999999999999", "noreply", "\r\n", "\n", "\x00", "\x80\x05\x00", strings.Repeat("x", 300), "T", "Oa", "b", "stats", "cas", "gat"}
		for range 200 {
			var junk bytes.Buffer
			for junk.Len() < 4000 {
				if r.IntN(3) == 0 {
					for range r.IntN(50) {
						junk.WriteByte(byte(r.IntN(256)))
					}
				} else {
					junk.WriteString(words[r.IntN(len(words))])
					junk.WriteByte(" \r\n "[r.IntN(4)])
				}
			}
			conn, err := harness.Dial(p)
			if err != nil {
				t.Fatal(err)
			}
			// The write fails if the server closes the connection.
			_, _ = conn.Write(junk.Bytes())
			conn.Close()
		}
		b.stopAndCheck(t)
		checkHealthy(t, p)
	})
}

// The server allocates memory for the bytes it receives, not for the length a client declares.
func TestDeclaredLengthIsNotAllocated(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		b := startBystander(t, p)
		before := p.ResidentBytes(t)
		const claims = 300
		for i := range claims {
			conn := harness.Connect(t, p)
			length := []int{1 << 20, 2147483647, 64 << 20, 1_000_000_000}[i%4]
			if _, err := fmt.Fprintf(conn, "set claim%d 0 0 %d\r\nabc", i, length); err != nil {
				t.Fatal(err)
			}
		}
		checkHealthy(t, p)
		if grown := p.ResidentBytes(t) - before; grown > claims<<20 {
			t.Errorf("%d incomplete requests used %d MB", claims, grown>>20)
		}
		b.stopAndCheck(t)
	})
}

// The server closes a connection that sends an unterminated line beyond its length limit.
func TestUnterminatedLines(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		b := startBystander(t, p)
		for _, prefix := range []string{"", "get ", "get k ", "mg k ", "set k 0 0 ", "stats "} {
			t.Run(prefix, func(t *testing.T) {
				conn := harness.Connect(t, p)
				if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
					t.Fatal(err)
				}
				if _, err := conn.Write([]byte(prefix)); err != nil {
					t.Fatal(err)
				}
				chunk := bytes.Repeat([]byte("x"), 64<<10)
				for sent := 0; sent < 64<<20; sent += len(chunk) {
					if _, err := conn.Write(chunk); err != nil {
						if !harness.IsConnClosed(err) {
							t.Fatal(err)
						}
						return
					}
				}
				t.Error("the server read 64 MB of one line without closing the connection")
			})
		}
		b.stopAndCheck(t)
		checkHealthy(t, p)
	})
}

// Clients that request large values and never read them block no other client, and the server
// buffers a bounded amount for them.
func TestSlowReaders(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		conn := harness.Connect(t, p)
		value := strings.Repeat("v", 1_000_000)
		var keys strings.Builder
		for i := range 20 {
			conn.ExpectReply(t, fmt.Sprintf("set big%d 0 0 %d\r\n%s\r\n", i, len(value), value), "STORED")
			fmt.Fprintf(&keys, " big%d", i)
		}
		for range 50 {
			slow := harness.Connect(t, p)
			if err := slow.SetWriteDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := fmt.Fprintf(slow, "get%s\r\nget%s\r\n", keys.String(), keys.String()); err != nil {
				t.Fatal(err)
			}
		}
		// The slow clients requested 2 GB. Other clients are still served.
		b := startBystander(t, p)
		for i := range 500 {
			conn.ExpectReply(t, fmt.Sprintf("set small%d 0 0 1\r\nx\r\nget small%d\r\n", i, i), fmt.Sprintf("STORED\nVALUE small%d 0 1\nx\nEND", i))
		}
		b.stopAndCheck(t)
		checkHealthy(t, p)
		// A client that does read receives all values.
		reader := harness.Connect(t, p)
		if _, err := fmt.Fprintf(reader, "get%s\r\n", keys.String()); err != nil {
			t.Fatal(err)
		}
		for i := range 21 {
			reply, err := reader.ReadReply()
			if err != nil || i < 20 && len(reply.Value) != len(value)+2 || i == 20 && reply.Line != "END" {
				t.Fatalf("value %d: %.40q %d, %v", i, reply.Line, len(reply.Value), err)
			}
		}
	})
}

// Connections beyond the limit are rejected until other connections close.
func TestTooManyConnections(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		const limit = 50
		p := harness.NewServerConfig(t, store, "--max-connections", fmt.Sprint(limit)).Start(t)
		var accepted []*harness.Conn
		rejected := 0
		for i := range 3 * limit {
			conn, err := harness.Dial(p)
			if err != nil {
				rejected++
				continue
			}
			defer conn.Close()
			if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write([]byte("mn\r\n")); err == nil {
				if reply, err := conn.ReadReply(); err == nil && reply.Line == "MN" {
					accepted = append(accepted, conn)
					continue
				} else if err == nil && !strings.HasPrefix(reply.Line, "ERROR") && !strings.HasPrefix(reply.Line, "SERVER_ERROR") {
					t.Errorf("connection %d was rejected with %q", i, reply.Line)
				}
			}
			if rejected++; rejected > 5 {
				break
			}
		}
		if len(accepted) > limit || len(accepted) < limit-5 {
			t.Errorf("%d connections with a limit of %d", len(accepted), limit)
		}
		for _, conn := range accepted {
			conn.Close()
		}
		harness.Eventually(t, "the server accepts connections again", p.CheckServing)
	})
}

// Many clients connect and disconnect concurrently, with or without sending a request.
func TestConnectionChurn(t *testing.T) {
	t.Parallel()
	p := harness.NewServerConfig(t, "memory").Start(t)
	b := startBystander(t, p)
	errs := make(chan error, 16)
	for i := range cap(errs) {
		go func() {
			for j := range 100 {
				conn, err := harness.Dial(p)
				if err != nil {
					errs <- err
					return
				}
				if (i+j)%2 == 0 {
					// Do not wait for the reply.
					_, _ = conn.Write([]byte("get x\r\n"))
				}
				conn.Close()
			}
			errs <- nil
		}()
	}
	var err error
	for range cap(errs) {
		err = errors.Join(err, <-errs)
	}
	if err != nil {
		t.Error(err)
	}
	b.stopAndCheck(t)
	checkHealthy(t, p)
	conn := harness.Connect(t, p)
	harness.Eventually(t, "the connections are closed", func() error {
		if n := conn.ReadStat(t, "curr_connections"); n != "1" && n != "2" && n != "3" && n != "4" {
			return fmt.Errorf("curr_connections is %s", n)
		}
		return nil
	})
}

// quit closes the connection after the replies to all earlier requests.
func TestQuitSendsPendingReplies(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		conn := harness.Connect(t, p)
		if _, err := conn.Write([]byte("set k 0 0 1\r\nx\r\nget k\r\nquit\r\nget k\r\n")); err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(conn)
		if want := "STORED\r\nVALUE k 0 1\r\nx\r\nEND\r\n"; string(got) != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}
