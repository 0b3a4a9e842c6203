package clients

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// PHP's getAllKeys() and memcdump list keys with "stats cachedump".
func TestLibmemcachedListsAllKeys(t *testing.T) {
	t.Parallel()
	php, memcdump := requirePHP(t), testenv.RequireProgram(t, "memcdump", "libmemcached-tools")
	node := harness.NewServerConfig(t, "memory").Start(t)
	client := memcache.New(node.Addr)
	client.Timeout = harness.WaitTimeout
	defer func() { _ = client.Close() }()
	var want []string
	for i := range 300 {
		want = append(want, fmt.Sprintf("cart:%03d", i))
		if err := client.Set(&memcache.Item{Key: want[i], Value: []byte("v"), Expiration: int32(i % 2 * 3600)}); err != nil {
			t.Fatal(err)
		}
	}
	host, port, _ := net.SplitHostPort(node.Addr)
	script := fmt.Sprintf(`$m = new Memcached(); $m->setOption(Memcached::OPT_POLL_TIMEOUT, 60000); $m->addServer(%q, %s); echo implode("\n", $m->getAllKeys());`, host, port)
	for _, command := range [][]string{{php, "-r", script}, {memcdump, "--servers=" + node.Addr}} {
		out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).Output()
		if got := slices.Sorted(strings.FieldsSeq(string(out))); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s lists %d of %d keys: %v", command[0], len(got), len(want), err)
		}
	}
}

const compressingNginx = `daemon off; master_process off; pid nginx.pid; events {}
http {
	access_log off;
	client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
	gzip on; gzip_types *;
	upstream store { server %s; }
	server { listen %s; location / { proxy_pass http://store; } }
}`

// nginx sends its upstream's name as the Host, and weakens the ETag of a value that it compresses.
func TestConditionalWriteBehindNginx(t *testing.T) {
	t.Parallel()
	program := testenv.RequireProgram(t, "/usr/sbin/nginx", "nginx")
	node := harness.NewServerConfig(t, "memory", "--http-hosts", "store").Start(t)
	dir, addr := t.TempDir(), harness.FreeAddr(t)
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, compressingNginx, node.HTTPAddr, addr), 0o600); err != nil {
		t.Fatal(err)
	}
	nginx := harness.StartProcess(t, "nginx", program, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Addr = addr
	harness.Connect(t, nginx) // Waits until it listens
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: harness.WaitTimeout}
	send := func(method, ifMatch string, want int) (http.Header, error) {
		var body io.Reader
		if method == http.MethodPut {
			body = strings.NewReader(valueOf("k"))
		}
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+"/v1/keys/k", body)
		if err != nil {
			return nil, err
		}
		if ifMatch != "" {
			r.Header.Set("If-Match", ifMatch)
		}
		w, err := client.Do(r)
		if err != nil {
			return nil, err
		}
		defer w.Body.Close()
		if w.StatusCode != want {
			return nil, fmt.Errorf("%s with If-Match %s: %s, want %d", method, ifMatch, w.Status, want)
		}
		return w.Header, nil
	}
	harness.MustSucceed(t, "write through nginx", func() error {
		_, err := send(http.MethodPut, "", http.StatusNoContent)
		return err
	})
	h, err := send(http.MethodGet, "", http.StatusOK)
	if err != nil || h.Get("ETag") != "W/"+h.Get("Unkai-Version") {
		t.Fatalf("want a weakened ETag and the original in Unkai-Version: %v, %v", h, err)
	}
	for _, want := range []int{http.StatusNoContent, http.StatusPreconditionFailed} {
		if _, err := send(http.MethodPut, h.Get("ETag"), want); err != nil {
			t.Error(err)
		}
	}
}

func TestBenchLeavesOnlyApplicationKeys(t *testing.T) {
	t.Parallel()
	node := harness.NewServerConfig(t, "memory").Start(t)
	c, err := net.Dial("tcp", node.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	replies := bufio.NewReader(c)
	expect := func(request string, want ...string) {
		t.Helper()
		if _, err := io.WriteString(c, request); err != nil {
			t.Fatal(err)
		}
		for _, line := range want {
			if got, err := replies.ReadString('\n'); got != line+"\r\n" {
				t.Fatalf("%q: got %q, %v, want %q", request, got, err, line)
			}
		}
	}
	expect("set key:07 0 0 4\r\nmine\r\n", "STORED")
	if out, err := exec.Command(harness.BinaryPath(t), "bench", "--endpoint", node.Addr, "--prefix", "key:", "--connections", "4", "--keys", "100", "--operations", "500", "--timeout", "1m").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	expect("mg key:07 v\r\nlru_crawler mgdump all\r\n", "VA 4", "mine", "mg key:07", "EN")
}
