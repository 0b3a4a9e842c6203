package clients

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// application drives a client library and reports its results. Its keys consist of a prefix and a
// number, and valueOf gives their values.
type application interface {
	// runOp runs "set", "get" (one key at a time) or "multi" (multi-get) on the keys in [first,
	// end). It returns one result code per key:
	//
	//	.  stored, or read with the correct value
	//	-  not found
	//	E  error
	//	X  wrong value
	runOp(op string, first, end int) (results string, err error)
}

func valueOf(key string) string { return strings.Repeat(key+" ", 50) }

// library is a client library with one configuration.
type library struct {
	name string
	// start ties the application to the lifetime of t. It skips skipT if the library is missing.
	start func(t *testing.T, skipT testing.TB, prefix string, servers []string) application
	// failover means that the library switches to another server after a failure.
	failover bool
	// omitsFailedKeys means that a multi-get reports the keys of a failed server as misses.
	omitsFailedKeys bool
	// reportsErrorsLate means that a failed set is reported by a later operation. Either the
	// library does not wait for the reply, or it is libmemcached with the binary protocol, which
	// mistakes the unread replies of a failed multi-get for it.
	reportsErrorsLate bool
	// dropsErrors means that the library discards the replies to buffered writes.
	dropsErrors bool
}

var libraries = []library{
	{name: "PHP", start: phpApp("plain"), omitsFailedKeys: true},
	{name: "PHP with failover", start: phpApp("failover"), omitsFailedKeys: true, failover: true},
	{name: "PHP with buffers", start: phpApp("buffered"), omitsFailedKeys: true, dropsErrors: true},
	{name: "PHP without replies", start: phpApp("noreply"), omitsFailedKeys: true, reportsErrorsLate: true},
	{name: "pylibmc", start: pylibmcApp("plain"), omitsFailedKeys: true},
	{name: "pylibmc with failover", start: pylibmcApp("failover"), omitsFailedKeys: true, failover: true},
	{name: "PHP by binary", start: phpApp("binary"), reportsErrorsLate: true},
	{name: "PHP by binary with failover", start: phpApp("binary failover"), failover: true},
	{name: "PHP by binary without replies", start: phpApp("binary noreply"), reportsErrorsLate: true},
	{name: "pylibmc by binary", start: pylibmcApp("binary"), reportsErrorsLate: true},
	{name: "Dalli 3", start: dalli3App("plain"), omitsFailedKeys: true},
	{name: "Dalli 3 with failover", start: dalli3App("failover"), omitsFailedKeys: true, failover: true},
	{name: "memjs", start: startMemjs},
	{name: "nginx", start: startNginx, failover: true},
	{name: "gomemcache", start: startGomemcache},
	{name: "Dalli 4", start: startDalli},
}

func phpApp(setting string) func(*testing.T, testing.TB, string, []string) application {
	return func(t *testing.T, skipT testing.TB, prefix string, servers []string) application {
		return startScript(t, requirePHP(skipT), append([]string{"testdata/faults.php", setting, prefix}, servers...)...)
	}
}

func pylibmcApp(setting string) func(*testing.T, testing.TB, string, []string) application {
	return func(t *testing.T, skipT testing.TB, prefix string, servers []string) application {
		python := requirePylibmc(skipT)
		if setting == "bmemcached" {
			requireBmemcached(skipT, python)
		}
		return startScript(t, python, append([]string{"testdata/faults.py", setting, prefix}, servers...)...)
	}
}

func dalli3App(setting string) func(*testing.T, testing.TB, string, []string) application {
	return func(t *testing.T, skipT testing.TB, prefix string, servers []string) application {
		return startScript(t, requireDalli(skipT), append([]string{"testdata/faults.rb", setting, prefix}, servers...)...)
	}
}

func startMemjs(t *testing.T, skipT testing.TB, prefix string, servers []string) application {
	return startScript(t, requireMemjs(skipT), append([]string{"testdata/faults.js", prefix}, servers...)...)
}

// scriptApp is an application in a subprocess. It reads one operation per line and prints one line
// of result codes.
type scriptApp struct {
	p   *harness.Process
	in  io.Writer
	out *bufio.Reader
}

func startScript(t testing.TB, program string, args ...string) *scriptApp {
	t.Helper()
	cmd := exec.Command(program, args...)
	out, stdout := io.Pipe()
	cmd.Stdout = stdout
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	p := harness.StartCommand(t, strings.Join(args[:2], " "), cmd)
	go func() {
		<-p.Exited
		_ = stdout.Close() // Never fails
	}()
	t.Cleanup(func() { _ = out.Close() }) // Unblocks the output before the process is killed
	return &scriptApp{p, in, bufio.NewReader(out)}
}

func (s *scriptApp) runOp(op string, first, end int) (string, error) {
	watchdog := time.AfterFunc(harness.WaitTimeout, func() { _ = s.p.Cmd.Process.Kill() }) // The process may have exited
	defer watchdog.Stop()
	if _, err := fmt.Fprintln(s.in, op, first, end); err != nil {
		return "", fmt.Errorf("%w:\n%s", err, s.p.Output)
	}
	results, err := s.out.ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("%w:\n%s", err, s.p.Output)
	}
	return strings.TrimSpace(results), nil
}

// forEachKey calls run for each key and returns the result codes.
func forEachKey(prefix string, first, end int, run func(key string) (code byte)) (string, error) {
	results := make([]byte, 0, end-first)
	for i := first; i < end; i++ {
		results = append(results, run(fmt.Sprint(prefix, i)))
	}
	return string(results), nil
}

func resultCode(key string, value []byte) byte {
	if string(value) == valueOf(key) {
		return '.'
	}
	return 'X'
}

// nginx serves values over HTTP with its memcached module. It cannot write.
type nginx struct {
	http.Client
	addr, prefix string
}

func startNginx(t *testing.T, skipT testing.TB, prefix string, servers []string) application {
	program := testenv.RequireProgram(skipT, "/usr/sbin/nginx", "nginx")
	conf, err := os.ReadFile("testdata/nginx.conf")
	if err != nil {
		t.Fatal(err)
	}
	n := &nginx{addr: harness.FreeAddr(t), prefix: prefix}
	var listed strings.Builder
	for _, s := range servers {
		fmt.Fprintf(&listed, "server %s;", s)
	}
	dir := t.TempDir()
	text := strings.NewReplacer("LISTEN", n.addr, "SERVERS", listed.String()).Replace(string(conf))
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := harness.StartProcess(t, "nginx", program, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	harness.Eventually(t, "nginx listens", func() error {
		if p.HasExited() {
			t.Fatalf("nginx exited:\n%s", p.Output)
		}
		c, err := net.Dial("tcp", n.addr)
		if err != nil {
			return err
		}
		return c.Close()
	})
	n.Timeout = harness.WaitTimeout
	t.Cleanup(n.CloseIdleConnections)
	return n
}

func (n *nginx) runOp(op string, first, end int) (string, error) {
	return forEachKey(n.prefix, first, end, func(key string) byte {
		if op == "set" {
			return 'E'
		}
		resp, err := n.Get("http://" + n.addr + "/?key=" + key)
		if err != nil {
			return 'E'
		}
		defer resp.Body.Close()
		value, err := io.ReadAll(resp.Body)
		switch {
		case err == nil && resp.StatusCode == http.StatusNotFound:
			return '-'
		case err != nil || resp.StatusCode != http.StatusOK:
			return 'E'
		}
		return resultCode(key, value)
	})
}

type gomemcache struct {
	*memcache.Client
	prefix string
}

func startGomemcache(t *testing.T, _ testing.TB, prefix string, servers []string) application {
	c := memcache.New(servers...)
	c.Timeout = harness.WaitTimeout
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return &gomemcache{c, prefix}
}

func (c *gomemcache) runOp(op string, first, end int) (string, error) {
	var items map[string]*memcache.Item
	var err error
	if op == "multi" {
		var keys []string
		for i := first; i < end; i++ {
			keys = append(keys, fmt.Sprint(c.prefix, i))
		}
		items, err = c.GetMulti(keys)
	}
	return forEachKey(c.prefix, first, end, func(key string) byte {
		it := items[key]
		switch op {
		case "set":
			it = &memcache.Item{Key: key, Value: []byte(valueOf(key))}
			err = c.Set(it)
		case "get":
			it, err = c.Get(key)
		}
		switch {
		case it != nil && (err == nil || op == "multi"):
			return resultCode(key, it.Value)
		case err == nil || errors.Is(err, memcache.ErrCacheMiss):
			return '-'
		}
		return 'E'
	})
}

// dalli emulates how the Ruby library Dalli 4, which Debian does not package, reads replies. In a
// pipeline of quiet gets, it stops at the first line without a value. In a pipeline of quiet sets,
// it ignores everything before MN.
type dalli struct {
	prefix string
	nodes  []*harness.Process
	conns  []*harness.Conn // An entry is nil while disconnected
}

func startDalli(t *testing.T, _ testing.TB, prefix string, servers []string) application {
	d := &dalli{prefix: prefix, conns: make([]*harness.Conn, len(servers))}
	for _, s := range servers {
		d.nodes = append(d.nodes, &harness.Process{Addr: s})
	}
	t.Cleanup(func() {
		for _, conn := range d.conns {
			if conn != nil {
				conn.Close()
			}
		}
	})
	return d
}

func (d *dalli) runOp(op string, first, end int) (string, error) {
	step := 100
	if op == "get" {
		step = 1
	}
	results := make([]byte, end-first)
	for ; first < end; first += step {
		keysByNode := make([][]string, len(d.nodes))
		for i := first; i < min(first+step, end); i++ {
			key := fmt.Sprint(d.prefix, i)
			n := crc32.ChecksumIEEE([]byte(key)) % uint32(len(d.nodes))
			keysByNode[n] = append(keysByNode[n], key)
		}
		codes := map[string]byte{}
		for n, keys := range keysByNode {
			if len(keys) == 0 {
				continue
			}
			if err := d.runOnServer(n, op, keys, codes); err != nil {
				if d.conns[n] != nil {
					d.conns[n].Close()
					d.conns[n] = nil
				}
				for _, key := range keys {
					codes[key] = 'E'
				}
			}
		}
		for i := first; i < min(first+step, end); i++ {
			code, ok := codes[fmt.Sprint(d.prefix, i)]
			if !ok {
				code = '-'
			}
			results[len(results)-(end-i)] = code
		}
	}
	return string(results), nil
}

// runOnServer runs an operation on server n and records the result codes. After an error, the
// caller closes the connection.
func (d *dalli) runOnServer(n int, op string, keys []string, codes map[string]byte) (err error) {
	if d.conns[n] == nil {
		if d.conns[n], err = harness.Dial(d.nodes[n]); err != nil {
			return err
		}
	}
	conn := d.conns[n]
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		return err
	}
	var b strings.Builder
	for _, key := range keys {
		switch op {
		case "set":
			fmt.Fprintf(&b, "ms %s %d q\r\n%s\r\n", key, len(valueOf(key)), valueOf(key))
		case "multi":
			fmt.Fprintf(&b, "mg %s v k q\r\n", key)
		default:
			fmt.Fprintf(&b, "mg %s v\r\n", key)
		}
	}
	if op != "get" {
		b.WriteString("mn\r\n")
	}
	if _, err := io.WriteString(conn, b.String()); err != nil {
		return err
	}
	for {
		reply, err := conn.ReadReply()
		if err != nil {
			return err
		}
		key := keys[0]
		if _, k, ok := strings.Cut(reply.Line, " k"); ok {
			key = k
		}
		switch {
		case op == "set" && reply.Line == "MN":
			for _, key := range keys {
				codes[key] = '.'
			}
			return nil
		case op == "set":
		case reply.Value != nil:
			codes[key] = resultCode(key, bytes.TrimSuffix(reply.Value, []byte("\r\n")))
		case op == "get" && reply.Line != "EN":
			codes[key] = 'E' // the connection stays open
		}
		if op == "get" || op == "multi" && reply.Value == nil {
			return nil
		}
	}
}
