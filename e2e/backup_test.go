package e2e

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// A backup runs while a client writes, and the node that serves the backup is killed midway.
// Restoring the backup into a two-node cluster yields every key written before the backup.
func TestBackupUnderFaults(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	const keys = 300
	c.writeKeys(keys)
	stop := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	defer sync.OnceFunc(func() { close(stop) })()
	writer.Go(func() {
		conn, err := dial(c.members[0].process)
		for i := 0; err == nil; i++ {
			select {
			case <-stop:
				return
			default: // Ignore the reply: the backup need not contain keys written while it runs
				_, err = conn.tryRequest(fmt.Sprintf("set load%d 0 0 2000\r\n%02000d\r\n", i%500, i))
			}
		}
	})
	dir := filepath.Join(t.TempDir(), "backup")
	b := startProcess(t, "backup", binaryPath(t), "backup", dir, "--http", c.members[1].httpAddr, "--throttle", "200KiB")
	eventually(t, "the backup has written some parts", func() error {
		if files, err := filepath.Glob(filepath.Join(dir, "part-*")); err != nil || len(files) < 10 {
			return errors.Join(err, errors.New("not yet"))
		}
		return nil
	})
	c.members[1].kill(t)
	if code := b.awaitExit(t); code != 0 {
		t.Fatalf("backup: exit code %d", code)
	}
	target := &cluster{t: t}
	target.growTo(2)
	out, err := exec.Command(binaryPath(t), "restore", dir, "--endpoint", strings.Join(target.endpoints(), ",")).CombinedOutput()
	if err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	target.checkKeys(keys)
}

// Backup, export and import preserve the siblings of always-writable keys, and keys that the
// memcached text protocol cannot express.
func TestBackupAndImportKeepSiblingsAndBinaryKeys(t *testing.T) {
	t.Parallel()
	source := newServerConfig(t, "memory", "--r", "1", "--w", "1").start(t)
	connect(t, source).expectReply(t, "ms cart 26 V\r\n3 5 0\r\none\r\n2 6 1800\r\ntw\r\n\r\n", "HD V2")
	longKey := strings.Repeat("a ", 125)
	reference := startMemcached(t)
	connect(t, reference).expectReply(t, "lru_crawler enable\r\n", "OK")
	for i, p := range []*process{source, reference} {
		conn := connect(t, p)
		if _, err := conn.Write(packet{op: 1, extras: encodeExtras(7, 0), key: longKey[i:], value: "v"}.appendTo(nil)); err != nil {
			t.Fatal(err)
		}
		if reply, err := readPacket(conn); err != nil || reply.status != 0 {
			t.Fatalf("%s: %+v, %v", p.name, reply, err)
		}
	}
	run := func(in io.Reader, args ...string) string {
		t.Helper()
		c := exec.Command(binaryPath(t), args...)
		c.Stdin = in
		var stderr strings.Builder
		c.Stderr = &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s%s", args, err, out, stderr.String())
		}
		return string(out)
	}
	dir := filepath.Join(t.TempDir(), "backup")
	run(nil, "backup", dir, "--http", source.httpAddr)
	lines := run(nil, "export", "--http", source.httpAddr)
	for _, method := range []struct {
		name string
		in   io.Reader
		args []string
	}{{"restore", nil, []string{dir}}, {"import", strings.NewReader(lines), []string{"json", "-"}}} {
		target := newServerConfig(t, "memory", "--r", "1", "--w", "1").start(t)
		run(method.in, append(append([]string{method.name}, method.args...), "--endpoint", target.addr)...)
		run(nil, "import", "memcached", reference.addr, "--endpoint", target.addr)
		code, body := target.httpGet(t, "/v1/keys/cart")
		if code != 300 || !strings.Contains(body, `{"value":"b25l","flags":5},{"value":"dHc=","flags":6,"max_age":`) {
			t.Errorf("%s: %d, %s", method.name, code, body)
		}
		for i := range 2 {
			if code, body := target.httpGet(t, "/v1/keys/"+strings.ReplaceAll(longKey[i:], " ", "%20")); code != 200 || body != "v" {
				t.Errorf("%s: key %d: %d, %s", method.name, i, code, body)
			}
		}
	}
}
