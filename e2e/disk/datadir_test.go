package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
)

// Only one process at a time can use a data directory.
func TestDataDirIsLocked(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		first := harness.NewServerConfig(t, store)
		p := first.Start(t)
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set k 0 0 1\r\nx\r\n", "STORED")
		second := harness.NewServerConfig(t, store)
		second.Dir = first.Dir
		harness.ExpectStartFailure(t, second)
		conn.ExpectReply(t, "get k\r\n", "VALUE k 0 1\nx\nEND")
		// A killed process leaves no lock behind.
		p.Kill(t)
		harness.Connect(t, first.Start(t)).ExpectReply(t, "set k 0 0 1\r\nx\r\n", "STORED")
	})
}

// A node does not start in, or modify, a directory that holds unrelated files.
func TestDataDirWithUnrelatedFiles(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		s := harness.NewServerConfig(t, store)
		userFile := filepath.Join(s.Dir, "thesis.txt")
		if err := os.MkdirAll(s.Dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(userFile, []byte("years of work"), 0o644); err != nil {
			t.Fatal(err)
		}
		harness.ExpectStartFailure(t, s)
		files, err := os.ReadDir(s.Dir)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(userFile); err != nil || string(b) != "years of work" || len(files) != 1 {
			t.Errorf("the directory was changed: %q %v, %v", b, err, files)
		}
	})
}

func TestDataDirIsAFile(t *testing.T) {
	t.Parallel()
	s := harness.NewServerConfig(t, "disk")
	if err := os.WriteFile(s.Dir, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	harness.ExpectStartFailure(t, s)
}

// If its port is in use, a node exits at startup with an error that names the address.
func TestPortInUse(t *testing.T) {
	t.Parallel()
	first := harness.NewServerConfig(t, "memory")
	first.Start(t)
	second := harness.NewServerConfig(t, "memory")
	second.Addr = first.Addr
	p := second.StartAsync(t)
	if code := p.AwaitExit(t); code <= 0 || !strings.Contains(p.Output.String(), first.Addr) {
		t.Errorf("exit code %d:\n%s", code, p.Output)
	}
}

// With a full disk, a node rejects writes that need more space, but still serves reads and deletes.
// It recovers automatically once space is free.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	disk := mount.Tmpfs(t, 256<<20)
	s := harness.NewServerConfig(t, "disk")
	s.Dir = filepath.Join(disk, "data")
	p := s.Start(t)
	t.Cleanup(func() { p.Kill(t) }) // Runs before the disk is unmounted
	conn := harness.Connect(t, p)
	value := make([]byte, 960_000)
	for i := range value {
		value[i] = 0x80 | byte(rand.Uint32()) // Compresses poorly and contains no CR or LF
	}
	set := func(i int) string {
		return conn.MustRequest(t, fmt.Sprintf("set k%d 0 0 %d\r\n%s\r\n", i, len(value), value))
	}
	stored := 0
	for ; stored < 20_000; stored++ {
		reply := set(stored)
		if reply == "STORED" {
			continue
		}
		if !strings.HasPrefix(reply, "SERVER_ERROR ") {
			t.Fatalf("unexpected reply with a full disk: %q", reply)
		}
		break
	}
	t.Logf("%d values of %d bytes on a disk of 256 MiB", stored, len(value))
	// Reads and deletes work while the disk is full.
	expectValue := func(i int) {
		t.Helper()
		conn.ExpectReply(t, fmt.Sprintf("get k%d\r\n", i), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", i, len(value), value))
	}
	for i := 0; i < stored; i += max(1, stored/20) {
		expectValue(i)
	}
	kept := stored / 10
	for i := kept; i < stored; i++ {
		conn.ExpectReply(t, fmt.Sprintf("delete k%d\r\n", i), "DELETED")
	}
	harness.Eventually(t, "the disk has free space again", func() error {
		if reply := set(kept); reply != "STORED" {
			return errors.New(reply)
		}
		return nil
	})
	for i := range kept {
		expectValue(i)
	}
	// After a crash, no write is lost and no deleted key reappears.
	p.Kill(t)
	p = s.Start(t)
	conn = harness.Connect(t, p)
	for i := range kept + 1 {
		expectValue(i)
	}
	conn.ExpectReply(t, fmt.Sprintf("get k%d k%d\r\n", kept+1, stored-1), "END")
}

// Another program fills most of the disk and later frees it. During that time the node rejects only
// writes that need more space.
func TestDiskFilledByOtherProgram(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	disk := mount.Tmpfs(t, 1<<30)
	s := harness.NewServerConfig(t, "disk")
	s.Dir = filepath.Join(disk, "data")
	p := s.Start(t)
	t.Cleanup(func() { p.Kill(t) })
	conn := harness.Connect(t, p)
	conn.ExpectReply(t, "set before 0 0 1\r\nx\r\nset gone 0 0 1\r\nx\r\n", "STORED\nSTORED")
	fillerPath := filepath.Join(disk, "others")
	mount.Fill(t, disk, fillerPath, 40<<20)
	value := strings.Repeat("v", 10_000)
	during := 0 // Use a new key each time, because overwriting a value needs no more space
	harness.Eventually(t, "rejects writes that need more space", func() error {
		during++
		reply := conn.MustRequest(t, fmt.Sprintf("set during%d 0 0 10000\r\n%s\r\n", during, value))
		if strings.HasPrefix(reply, "SERVER_ERROR ") {
			return nil
		}
		return errors.New(reply)
	})
	conn.ExpectReply(t, "get before\r\ndelete gone\r\nget gone\r\n", "VALUE before 0 1\nx\nEND\nDELETED\nEND")
	if code, body := p.HTTPGet(t, "/healthz"); code != http.StatusOK {
		t.Errorf("/healthz: %d %s", code, body)
	}
	if err := os.Remove(fillerPath); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "new keys are accepted again", func() error {
		if reply := conn.MustRequest(t, "set after 0 0 10000\r\n"+value+"\r\n"); reply != "STORED" {
			return errors.New(reply)
		}
		return nil
	})
	conn.ExpectReply(t, "get before gone\r\n", "VALUE before 0 1\nx\nEND")
}

// The disk suddenly has no free space at all. The server either rejects writes or exits with an
// error. Every acknowledged write is present once space is free.
func TestDiskSuddenlyFull(t *testing.T) {
	t.Parallel()
	disk := mount.Tmpfs(t, 1<<30)
	s := harness.NewServerConfig(t, "disk")
	s.Dir = filepath.Join(disk, "data")
	p := s.Start(t)
	t.Cleanup(func() { p.Kill(t) })
	fillerPath := filepath.Join(disk, "others")
	conn := harness.Connect(t, p)
	value := strings.Repeat("v", 10_000)
	mount.Fill(t, disk, fillerPath, 0)
	stored := 0
	for rejected := 0; rejected < 10; {
		replies, err := conn.RoundTrip(fmt.Appendf(nil, "set k%d 0 0 %d\r\n%s\r\n", stored, len(value), value))
		if err != nil {
			if code := p.AwaitExit(t); code <= 0 || !strings.Contains(p.Output.String(), "no space left on device") {
				t.Fatalf("the connection failed with %v and the server exited with code %d", err, code)
			}
			break
		}
		switch {
		case replies[0].Line == "STORED":
			stored++
		case strings.HasPrefix(replies[0].Line, "SERVER_ERROR "):
			rejected++
		default:
			t.Fatalf("unexpected reply with a full disk: %q", replies)
		}
	}
	p.Kill(t)
	if err := os.Remove(fillerPath); err != nil {
		t.Fatal(err)
	}
	p = s.Start(t)
	conn = harness.Connect(t, p)
	for i := range stored {
		conn.ExpectReply(t, fmt.Sprintf("get k%d\r\n", i), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", i, len(value), value))
	}
	conn.ExpectReply(t, "set fine 0 0 1\r\nx\r\n", "STORED")
}

// At its limit, the memory store rejects new values and evicts nothing. Deletes free space again.
func TestMemoryFull(t *testing.T) {
	t.Parallel()
	p := harness.NewServerConfig(t, "memory", "--memory", "64MB").Start(t)
	conn := harness.Connect(t, p)
	value := strings.Repeat("0123456789", 10_000)
	key := func(i int) string { return fmt.Sprintf("k%d", i) }
	set := func(i int) string { return conn.MustRequest(t, "set "+key(i)+" 0 0 100000\r\n"+value+"\r\n") }
	stored := 0
	for ; stored < 2000; stored++ {
		if reply := set(stored); reply == "SERVER_ERROR out of memory storing object" {
			break
		} else if reply != "STORED" {
			t.Fatalf("unexpected reply with full memory: %q", reply)
		}
	}
	if stored == 2000 {
		t.Fatal("200 MB fit into 64 MB")
	}
	if stored < 400 {
		t.Errorf("only %d values of 100 kB fit into 64 MB", stored)
	}
	conn.ExpectReply(t, "ms "+key(stored)+" 100000\r\n"+value+"\r\n", "SERVER_ERROR out of memory storing object")
	for i := range stored {
		conn.ExpectReply(t, "get "+key(i)+"\r\n", "VALUE "+key(i)+" 0 100000\n"+value+"\nEND")
	}
	for i := range stored / 2 {
		conn.ExpectReply(t, "delete "+key(i)+"\r\n", "DELETED")
	}
	harness.Eventually(t, "memory is free again", func() error {
		if reply := set(0); reply != "STORED" {
			return errors.New(reply)
		}
		return nil
	})
	conn.ExpectReply(t, "get "+key(stored-1)+"\r\n", "VALUE "+key(stored-1)+" 0 100000\n"+value+"\nEND")
	if rss := p.ResidentBytes(t); rss > 512<<20 {
		t.Errorf("%d MB resident with a limit of 64 MB for data", rss>>20)
	}
}
