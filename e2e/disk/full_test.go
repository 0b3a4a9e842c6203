package disk

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
)

const (
	// A node reserves a quarter of a disk of this size. With less than half of the reserve free, it
	// rejects every value.
	fullDiskSize    = 512 << 20
	fullDiskReserve = fullDiskSize / 4
)

// awaitDiskFull waits until a node's status reports that its store is full, or is not.
func awaitDiskFull(c *harness.Cluster, m *harness.Member, full bool) {
	c.T.Helper()
	harness.Eventually(c.T, fmt.Sprintf("the store of %s is full: %v", m.Name, full), func() error {
		out, err := c.RunCLI(m, "status")
		switch isFull := strings.Contains(out, "FULL"); {
		case isFull != full:
			return errors.New(out)
		case isFull: // The exit code is 4 if the other nodes cannot accept the writes either
			return nil
		}
		return err
	})
}

// deleteKey deletes an existing key, and checks that it is absent.
func deleteKey(c *harness.Cluster, conn *harness.Conn, key string) {
	c.T.Helper()
	conn.ExpectServed(c.T, "delete "+key+"\r\n", "DELETED")
	conn.ExpectServed(c.T, "get "+key+"\r\n", "END")
}

// Another program fills a small disk completely, and takes any space that becomes free. The node
// still serves reads and deletes, and restarts after SIGTERM and SIGKILL. It accepts new values as
// soon as the program frees the space.
func TestDiskFullToLastByte(t *testing.T) {
	harness.RequireFullTier(t)
	for _, megabytes := range []int{30, 200} {
		t.Run(fmt.Sprint(megabytes, " MB"), func(t *testing.T) {
			t.Parallel()
			disk := mount.Tmpfs(t, 256<<20)
			s := harness.NewServerConfig(t, "disk")
			s.Dir = filepath.Join(disk, "data")
			p := s.Start(t)
			t.Cleanup(func() { p.Kill(t) })
			conn := harness.Connect(t, p)
			value := incompressibleValue(10_000)
			set := func(key string) string {
				return conn.MustRequest(t, fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value))
			}
			stored := 0
			for ; stored < megabytes*100; stored++ {
				if reply := set(fmt.Sprint("k", stored)); strings.HasPrefix(reply, "SERVER_ERROR ") {
					break
				} else if reply != "STORED" {
					t.Fatalf("unexpected reply with a full disk: %q", reply)
				}
			}
			if stored < min(megabytes*100, 12_000) {
				t.Fatalf("only %d values of 10 kB fit", stored)
			}
			fillerPath := filepath.Join(disk, "others")
			deleted := 0
			checkReadsAndDeletes := func() {
				t.Helper()
				for range 4 {
					mount.Fill(t, disk, fillerPath, 0)
					for range stored / 20 {
						conn.ExpectReply(t, fmt.Sprintf("delete k%d\r\n", deleted), "DELETED")
						deleted++
					}
					conn.ExpectReply(t, fmt.Sprintf("get k%d k%d\r\n", deleted-1, deleted), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", deleted, len(value), value))
				}
			}
			checkReadsAndDeletes()
			for _, signal := range []os.Signal{syscall.SIGTERM, syscall.SIGKILL} {
				mount.Fill(t, disk, fillerPath, 0)
				p.SendSignal(t, signal)
				if code := p.AwaitExit(t); signal == syscall.SIGTERM && code != 0 {
					t.Fatalf("exit code %d after SIGTERM:\n%s", code, p.Output.Tail())
				}
				mount.Fill(t, disk, fillerPath, 0)
				p = s.Start(t)
				conn = harness.Connect(t, p)
				checkReadsAndDeletes()
			}
			attempts := 0
			harness.Eventually(t, "the node rejects a new key", func() error {
				mount.Fill(t, disk, fillerPath, 0) // The deletes may still be freeing space
				attempts++
				if reply := set(fmt.Sprint("during", attempts)); !strings.Contains(reply, "store is full") {
					return errors.New(reply)
				}
				return nil
			})
			if err := os.Remove(fillerPath); err != nil {
				t.Fatal(err)
			}
			harness.Eventually(t, "the node notices the free space", func() error {
				if reply := set("after"); reply != "STORED" {
					return errors.New(reply)
				}
				return nil
			})
			for i := deleted; i < stored; i++ {
				conn.ExpectReply(t, fmt.Sprintf("get k%d\r\n", i), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", i, len(value), value))
			}
		})
	}
}

// flush_all frees the space of a full disk.
func TestFlushFreesDiskSpace(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	disk := mount.Tmpfs(t, 256<<20)
	s := harness.NewServerConfig(t, "disk")
	s.Dir = filepath.Join(disk, "data")
	p := s.Start(t)
	t.Cleanup(func() { p.Kill(t) })
	conn := harness.Connect(t, p)
	value := incompressibleValue(1_000_000)
	set := func(i int) error {
		if reply := conn.MustRequest(t, fmt.Sprintf("set k%d 0 0 %d\r\n%s\r\n", i, len(value), value)); reply != "STORED" {
			if !reportsFullStore(reply) {
				t.Fatalf("set k%d: %s", i, reply)
			}
			return errors.New(reply)
		}
		return nil
	}
	stored := 0
	for set(stored) == nil {
		stored++
	}
	if stored < 120 {
		t.Errorf("only %d values of 1 MB fit", stored)
	}
	conn.ExpectReply(t, "flush_all\r\n", "OK")
	for i := range 120 {
		harness.Eventually(t, "the disk has free space", func() error { return set(i) })
	}
}

func reportsFullStore(reply string) bool {
	return reply == "SERVER_ERROR out of memory storing object" || strings.Contains(reply, "store is full")
}

// incompressibleValue returns n random bytes that contain no CR or LF.
func incompressibleValue(n int) []byte {
	value := make([]byte, n)
	for i := range value {
		value[i] = 0x80 | byte(rand.Uint32())
	}
	return value
}

// Another program fills the disk of one node. Every node still serves all keys. The full replica
// rejects new values, but applies reads and deletes. Once space is free, it catches up
// automatically.
func TestDiskFullAtOneNode(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	disk := mount.Tmpfs(t, fullDiskSize)
	fillerPath := filepath.Join(disk, "others")
	c := &harness.Cluster{T: t}
	c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data")}, &harness.Member{Dir: filepath.Join(disk, "data")})
	c.StartNode(0, "")
	c.StartNode(1, c.Members[0].Peer)
	c.GrowTo(3)
	c.WriteKeys(100)
	load := newRandomLoad(c)
	value := strings.Repeat("v", 10_000)
	wantSuffix := fmt.Sprintf(" 0 %d\n%s\nEND", len(value), value)
	runWithFaults(c, load, func() {
		mount.Fill(t, disk, fillerPath, 0)
		awaitDiskFull(c, c.Members[1], true)
		load.awaitAcks(2000)
		for i := range 60 {
			conn := harness.Connect(t, c.Members[i%3].Process)
			conn.ExpectServed(t, fmt.Sprintf("set late%d 0 0 %d\r\n%s\r\n", i, len(value), value), "STORED")
		}
		// The full node rejected the values, but it still serves reads and deletes.
		conn := harness.Connect(t, c.Members[1].Process)
		for i := range 60 {
			key := fmt.Sprint("late", i)
			conn.ExpectServed(t, "get "+key+"\r\n", "VALUE "+key+wantSuffix)
			harness.MustSucceed(t, "unkai explain "+key, func() error {
				out := c.MustRunCLI(c.Members[1], "explain", key)
				switch n := strings.Count(out, "an item"); {
				case n > 2:
					t.Fatalf("the full node stored a value of %d bytes:\n%s", len(value), out)
				case n < 2: // A replica did not respond
					return errors.New(out)
				}
				return nil
			})
		}
		for i := range 50 {
			deleteKey(c, conn, fmt.Sprint("stays", i))
		}
		harness.Eventually(t, "unkai nodes reports the full node", func() error {
			out, err := c.RunCLI(c.Members[0], "nodes")
			if err != nil || strings.Count(out, "FULL") != 1 {
				return fmt.Errorf("%w: %s", cmp.Or(err, harness.ErrNotYet), out)
			}
			return nil
		})
		if err := os.Remove(fillerPath); err != nil {
			t.Fatal(err)
		}
		awaitDiskFull(c, c.Members[1], false)
	})
	for i := range 60 {
		harness.Eventually(t, "all replicas have the key", func() error {
			out, err := c.RunCLI(c.Members[0], "explain", fmt.Sprint("late", i))
			if err != nil || strings.Count(out, "an item") != 3 || strings.Contains(out, "DIFFERS") {
				return fmt.Errorf("%w: %s", cmp.Or(err, harness.ErrNotYet), out)
			}
			return nil
		})
	}
}

// When all disks are full, writes that need space fail with a clear error. No stored data is lost,
// and deletes free space.
func TestDiskFullAtAllNodes(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	for i := range 3 {
		disk := mount.Tmpfs(t, fullDiskSize)
		mount.Fill(t, disk, filepath.Join(disk, "others"), fullDiskReserve*5/4+80<<20)
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(disk, "data")})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	load := newRandomLoad(c)
	value := incompressibleValue(240_000)
	runWithFaults(c, load, func() {
		conn := harness.Connect(t, c.Members[0].Process)
		c.AwaitReady(c.Members[0])
		set := func(i int) (reply string) {
			harness.MustSucceed(t, "the value is stored or the disks are full", func() error {
				reply = conn.MustRequest(t, fmt.Sprintf("set big%d 0 0 %d\r\n%s\r\n", i, len(value), value))
				if reply == "STORED" || reportsFullStore(reply) {
					return nil
				}
				return errors.New(reply)
			})
			return reply
		}
		stored := 0
		for ; stored < 2000; stored++ {
			reply := set(stored)
			if reply == "STORED" {
				continue
			}
			t.Logf("after %d values: %s", stored, reply)
			break
		}
		for i := range stored {
			conn.ExpectServed(t, fmt.Sprintf("get big%d\r\n", i), fmt.Sprintf("VALUE big%d 0 %d\n%s\nEND", i, len(value), value))
		}
		for i := 0; i < stored; i++ {
			deleteKey(c, conn, fmt.Sprint("big", i))
		}
		harness.Eventually(t, "the disks have free space again", func() error {
			for i := range 3 {
				if reply := set(i); reply != "STORED" {
					return errors.New(reply)
				}
			}
			return nil
		})
		for _, m := range c.Members {
			awaitDiskFull(c, m, false)
		}
	})
}
