package bench

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// fakeCommand, as the first argument, makes the test binary serve at the address in the second
// argument.
const fakeCommand = "serve-as-a-fake-memcached"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == fakeCommand {
		l, err := net.Listen("tcp", os.Args[2])
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		time.AfterFunc(10*time.Minute, func() { os.Exit(2) }) // In case the parent never kills it
		newFakeServer().serve(l)
		return
	}
	goleak.VerifyTestMain(m)
}

// fakeServer is a minimal in-process memcached.
type fakeServer struct {
	mu          sync.Mutex
	items       map[string]string
	numRequests int
	onRequest   func(n int) // Called with mu held, before the reply to request n
	// override replaces the reply to request n, unless it returns "".
	override func(n int, command, key string) string
	conns    map[net.Conn]bool
	tls      *tls.Config // nil for plaintext
}

func newFakeServer() *fakeServer {
	return &fakeServer{items: map[string]string{}, conns: map[net.Conn]bool{}}
}

// start serves until the test ends, and returns the address.
func (f *fakeServer) start(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if f.tls != nil {
		l = tls.NewListener(l, f.tls)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		f.serve(l)
	}()
	t.Cleanup(func() {
		_ = l.Close()
		f.mu.Lock()
		for c := range f.conns {
			_ = c.Close()
		}
		f.mu.Unlock()
		<-done
	})
	return l.Addr().String()
}

func (f *fakeServer) requestCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.numRequests
}

func (f *fakeServer) serve(l net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		f.mu.Lock()
		f.conns[c] = true
		f.mu.Unlock()
		wg.Go(func() {
			defer func() {
				_ = c.Close()
				f.mu.Lock()
				delete(f.conns, c)
				f.mu.Unlock()
			}()
			f.serveConn(c)
		})
	}
}

func (f *fakeServer) serveConn(c net.Conn) {
	in, out := bufio.NewReader(c), bufio.NewWriter(c)
	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return
		}
		words := strings.Fields(line)
		var value []byte
		if words[0] == "set" || words[0] == "ms" {
			size, err := strconv.Atoi(words[len(words)-1])
			if err != nil {
				return
			}
			value = make([]byte, size+2)
			if _, err := io.ReadFull(in, value); err != nil || !bytes.HasSuffix(value, []byte("\r\n")) {
				return
			}
			value = value[:size]
		}
		reply, err := f.handleRequest(words, value)
		if err != nil {
			return
		}
		if _, err := out.WriteString(reply); err != nil {
			return
		}
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return
			}
		}
	}
}

var errHangUp = errors.New("hang up")

// hangUp, when returned by override, closes the connection.
const hangUp = "hang up"

func (f *fakeServer) handleRequest(words []string, value []byte) (string, error) {
	if words[0] == "version" {
		return "VERSION fake\r\n", nil
	}
	if words[0] == "stats" {
		return "STAT unkai_version 9\r\nEND\r\n", nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	key := words[1]
	f.numRequests++
	if f.onRequest != nil {
		f.onRequest(f.numRequests)
	}
	if f.override != nil {
		if s := f.override(f.numRequests, words[0], key); s == hangUp {
			return "", errHangUp
		} else if s != "" {
			return s, nil
		}
	}
	old, found := f.items[key]
	switch {
	case words[0] == "set":
		f.items[key] = string(value)
		return "STORED\r\n", nil
	case words[0] == "ms":
		f.items[key] = string(value)
		return "HD\r\n", nil
	case words[0] == "get" && found:
		return fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, len(old), old), nil
	case words[0] == "get":
		return "END\r\n", nil
	case words[0] == "mg" && found:
		return fmt.Sprintf("VA %d\r\n%s\r\n", len(old), old), nil
	case words[0] == "mg":
		return "EN\r\n", nil
	}
	return "ERROR\r\n", nil
}
