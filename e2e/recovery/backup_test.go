package recovery

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
)

// A backup runs while a client writes, and the node that serves the backup is killed midway.
// Restoring the backup into a two-node cluster yields every key written before the backup.
func TestBackupUnderFaults(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	const keys = 300
	c.WriteKeys(keys)
	stop := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	defer sync.OnceFunc(func() { close(stop) })()
	writer.Go(func() {
		conn, err := harness.Dial(c.Members[0].Process)
		for i := 0; err == nil; i++ {
			select {
			case <-stop:
				return
			default: // Ignore the reply: the backup need not contain keys written while it runs
				_, err = conn.TryRequest(fmt.Sprintf("set load%d 0 0 2000\r\n%02000d\r\n", i%500, i))
			}
		}
	})
	dir := filepath.Join(t.TempDir(), "backup")
	b := harness.StartProcess(t, "backup", harness.BinaryPath(t), "backup", dir, "--http", c.Members[1].HTTPAddr, "--throttle", "200KiB")
	harness.Eventually(t, "the backup has written some parts", func() error {
		if files, err := filepath.Glob(filepath.Join(dir, "part-*")); err != nil || len(files) < 10 {
			return errors.Join(err, errors.New("not yet"))
		}
		return nil
	})
	c.Members[1].Kill(t)
	if code := b.AwaitExit(t); code != 0 {
		t.Fatalf("backup: exit code %d", code)
	}
	target := &harness.Cluster{T: t}
	target.GrowTo(2)
	out, err := exec.Command(harness.BinaryPath(t), "restore", dir, "--endpoint", strings.Join(target.Endpoints(), ",")).CombinedOutput()
	if err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	target.CheckKeys(keys)
}

// Backup, export and import preserve the siblings of always-writable keys, and keys that the
// memcached text protocol cannot express.
func TestBackupAndImportKeepSiblingsAndBinaryKeys(t *testing.T) {
	t.Parallel()
	source := harness.NewServerConfig(t, "memory", "--r", "1", "--w", "1").Start(t)
	harness.Connect(t, source).ExpectReply(t, "ms cart 26 V\r\n3 5 0\r\none\r\n2 6 1800\r\ntw\r\n\r\n", "HD V2")
	longKey := strings.Repeat("a ", 125)
	reference := harness.StartMemcached(t)
	harness.Connect(t, reference).ExpectReply(t, "lru_crawler enable\r\n", "OK")
	for i, p := range []*harness.Process{source, reference} {
		conn := harness.Connect(t, p)
		if _, err := conn.Write(harness.Packet{Op: 1, Extras: harness.EncodeExtras(7, 0), Key: longKey[i:], Value: "v"}.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
		if reply, err := harness.ReadPacket(conn); err != nil || reply.Status != 0 {
			t.Fatalf("%s: %+v, %v", p.Name, reply, err)
		}
	}
	run := func(in io.Reader, args ...string) string {
		t.Helper()
		c := exec.Command(harness.BinaryPath(t), args...)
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
	run(nil, "backup", dir, "--http", source.HTTPAddr)
	lines := run(nil, "export", "--http", source.HTTPAddr)
	for _, method := range []struct {
		name string
		in   io.Reader
		args []string
	}{{"restore", nil, []string{dir}}, {"import", strings.NewReader(lines), []string{"json", "-"}}} {
		target := harness.NewServerConfig(t, "memory", "--r", "1", "--w", "1").Start(t)
		run(method.in, append(append([]string{method.name}, method.args...), "--endpoint", target.Addr)...)
		run(nil, "import", "memcached", reference.Addr, "--endpoint", target.Addr)
		code, body := target.HTTPGet(t, "/v1/keys/cart")
		if code != 300 || !strings.Contains(body, `{"value":"b25l","flags":5},{"value":"dHc=","flags":6,"max_age":`) {
			t.Errorf("%s: %d, %s", method.name, code, body)
		}
		for i := range 2 {
			if code, body := target.HTTPGet(t, "/v1/keys/"+strings.ReplaceAll(longKey[i:], " ", "%20")); code != 200 || body != "v" {
				t.Errorf("%s: key %d: %d, %s", method.name, i, code, body)
			}
		}
	}
}
