package cli

import (
	"bufio"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// startDoubtingProxy forwards to a node, but reports the first write of siblings as in doubt.
func startDoubtingProxy(t *testing.T, target string, hasDoubted *atomic.Bool) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", target)
		if err != nil {
			t.Error(err)
			return
		}
		running.Go(func() {
			_, _ = io.Copy(server, client) // It ends when either side closes
			_ = server.Close()
		})
		for replies := bufio.NewReader(server); err == nil; {
			var line string
			line, err = replies.ReadString('\n')
			if strings.HasPrefix(line, "HD") && strings.Contains(line, " V") && !hasDoubted.Swap(true) {
				line = "SERVER_ERROR in doubt: time was up\r\n"
			}
			_, _ = io.WriteString(client, line) // A closed client also ends the replies
		}
	}
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { forward(client) })
		}
	})
	return l.Addr().String()
}

// A write of large siblings often takes effect after its timeout. The import then reads the key.
func TestImportConfirmsSiblingsInDoubt(t *testing.T) {
	n := startNode(t)
	newTestApp().mustRun(t, exitOK, "namespace", "set", "w:", "--r", "1", "--w", "1", "--yes", "--http", n.HTTPAddr().String())
	var hasDoubted atomic.Bool
	proxy := startDoubtingProxy(t, n.ClientAddr().String(), &hasDoubted)
	summary, _ := runImport(t, exitOK, `{"key":"w:k","value":"a","siblings":[{"value":"b"}]}`, "json", "-", "--endpoint", proxy)
	if summary.Stored != 1 || !hasDoubted.Load() {
		t.Errorf("%+v; a write was in doubt: %t", summary, hasDoubted.Load())
	}
}
