package e2e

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
)

const (
	// A disk of fullDisk bytes has a reserve of a quarter; with less than half of that
	// free every value is refused.
	fullDisk    = 512 << 20
	fullReserve = fullDisk / 4
)

// full waits until a node's store is full, or is not any more, and its status says so.
func (c *cluster) full(m *member, full bool) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("the store of %s is full: %v", m.name, full), func() error {
		out, err := c.unkai(m, "status")
		if err == nil && strings.Contains(out, "FULL") != full {
			err = errors.New(out)
		}
		return err
	})
}

// gone deletes what is there. When it is in doubt whether that was done, it is done again.
func (c *cluster) gone(w *wire, key string) {
	c.t.Helper()
	doubt := false
	soon(c.t, key+" is deleted", func() error {
		switch got := w.ask(c.t, "delete "+key+"\r\n"); {
		case got == "DELETED", got == "NOT_FOUND" && doubt:
			return nil
		case strings.HasPrefix(got, "SERVER_ERROR "):
			doubt = doubt || !strings.HasPrefix(got, "SERVER_ERROR not applied")
			return errors.New(got)
		default:
			c.t.Fatalf("delete %s was answered with %q", key, got)
			return nil
		}
	})
	w.served(c.t, "get "+key+"\r\n", "END")
}

// Others take a small disk to its last byte, and whatever becomes free of it. The node reads
// and deletes, is stopped and killed and starts again, and takes new values as soon as the
// others have gone.
func TestDiskFullToItsLastByte(t *testing.T) {
	long(t)
	for _, much := range []int{30, 200} {
		t.Run(fmt.Sprint(much, " MB"), func(t *testing.T) {
			t.Parallel()
			disk := diskOf(t, 256<<20)
			s := newServe(t, "disk")
			s.dir = filepath.Join(disk, "data")
			p := s.start(t)
			t.Cleanup(func() { p.kill(t) })
			w := connect(t, p)
			value := unlike(10_000)
			set := func(key string) string {
				return w.ask(t, fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value))
			}
			stored := 0
			for ; stored < much*100; stored++ {
				if reply := set(fmt.Sprint("k", stored)); strings.HasPrefix(reply, "SERVER_ERROR ") {
					break
				} else if reply != "STORED" {
					t.Fatalf("a full disk was answered with %q", reply)
				}
			}
			if stored < min(much*100, 12_000) {
				t.Fatalf("only %d values of 10 kB fit", stored)
			}
			others := filepath.Join(disk, "others")
			gone := 0
			lives := func() {
				t.Helper()
				for range 4 {
					fillDisk(t, disk, others, 0)
					for range stored / 20 {
						w.want(t, fmt.Sprintf("delete k%d\r\n", gone), "DELETED")
						gone++
					}
					w.want(t, fmt.Sprintf("get k%d k%d\r\n", gone-1, gone), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", gone, len(value), value))
				}
			}
			lives()
			for _, end := range []os.Signal{syscall.SIGTERM, syscall.SIGKILL} {
				fillDisk(t, disk, others, 0)
				p.signal(t, end)
				if code := p.awaitExit(t); end == syscall.SIGTERM && code != 0 {
					t.Fatalf("it was stopped and ended with %d:\n%s", code, p.output.tail())
				}
				fillDisk(t, disk, others, 0)
				p = s.start(t)
				w = connect(t, p)
				lives()
			}
			if reply := set("during"); !strings.Contains(reply, "store is full") {
				t.Errorf("growth was answered with %q", reply)
			}
			if err := os.Remove(others); err != nil {
				t.Fatal(err)
			}
			soon(t, "it takes new values", func() error {
				if reply := set("after"); reply != "STORED" {
					return errors.New(reply)
				}
				return nil
			})
			for i := gone; i < stored; i++ {
				w.want(t, fmt.Sprintf("get k%d\r\n", i), fmt.Sprintf("VALUE k%d 0 %d\n%s\nEND", i, len(value), value))
			}
		})
	}
}

// A small disk that was full has all its room again after flush_all.
func TestFlushMakesRoom(t *testing.T) {
	long(t)
	t.Parallel()
	disk := diskOf(t, 256<<20)
	s := newServe(t, "disk")
	s.dir = filepath.Join(disk, "data")
	p := s.start(t)
	t.Cleanup(func() { p.kill(t) })
	w := connect(t, p)
	value := unlike(1_000_000)
	set := func(i int) error {
		if reply := w.ask(t, fmt.Sprintf("set k%d 0 0 %d\r\n%s\r\n", i, len(value), value)); reply != "STORED" {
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
	w.want(t, "flush_all\r\n", "OK")
	for i := range 120 {
		eventually(t, "there is room", func() error { return set(i) })
	}
}

// unlike is a value that compresses badly, and ends no line.
func unlike(n int) []byte {
	value := make([]byte, n)
	for i := range value {
		value[i] = 0x80 | byte(rand.Uint32())
	}
	return value
}

// The disk of one node is taken by somebody else: the others go on, for all keys at
// every node, and that one refuses growth, and reads and deletes; when there is room
// it gets what it missed, with no help.
func TestDiskFullAtOne(t *testing.T) {
	long(t)
	t.Parallel()
	disk := diskOf(t, fullDisk)
	others := filepath.Join(disk, "others")
	c := &cluster{t: t}
	c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data")}, &member{dir: filepath.Join(disk, "data")})
	c.run(0, "")
	c.run(1, c.members[0].peer)
	c.grow(3)
	c.fill(100)
	k := newKeeper(c)
	value := strings.Repeat("v", 10_000)
	got := fmt.Sprintf(" 0 %d\n%s\nEND", len(value), value)
	c.troubled(k, func() {
		fillDisk(t, disk, others, 0)
		c.full(c.members[1], true)
		k.answered(2000)
		for i := range 60 {
			w := connect(t, c.members[i%3].process)
			w.served(t, fmt.Sprintf("set late%d 0 0 %d\r\n%s\r\n", i, len(value), value), "STORED")
		}
		// Its own replica has refused them, and says so; it reads and deletes.
		w := connect(t, c.members[1].process)
		for i := range 60 {
			key := fmt.Sprint("late", i)
			w.served(t, "get "+key+"\r\n", "VALUE "+key+got)
			soon(t, "both others have taken "+key, func() error {
				out := c.ask(c.members[1], "explain", key)
				switch n := strings.Count(out, "an item"); {
				case n > 2:
					t.Fatalf("the full node has taken a value of %d bytes:\n%s", len(value), out)
				case n < 2: // one that did not answer just now
					return errors.New(out)
				}
				return nil
			})
		}
		for i := range 50 {
			c.gone(w, fmt.Sprint("stays", i))
		}
		eventually(t, "unkai nodes shows it", func() error {
			out, err := c.unkai(c.members[0], "nodes")
			if err != nil || strings.Count(out, "FULL") != 1 {
				return fmt.Errorf("%w: %s", cmp.Or(err, errNotYet), out)
			}
			return nil
		})
		if err := os.Remove(others); err != nil {
			t.Fatal(err)
		}
		c.full(c.members[1], false)
	})
	for i := range 60 {
		eventually(t, "it was brought to all", func() error {
			out, err := c.unkai(c.members[0], "explain", fmt.Sprint("late", i))
			if err != nil || strings.Count(out, "an item") != 3 || strings.Contains(out, "DIFFERS") {
				return fmt.Errorf("%w: %s", cmp.Or(err, errNotYet), out)
			}
			return nil
		})
	}
}

// The disks of all nodes are full: growth is refused with an error that says so,
// nothing that was stored is lost, deletes work, and make room.
func TestDiskFullAtAll(t *testing.T) {
	long(t)
	t.Parallel()
	c := &cluster{t: t}
	for i := range 3 {
		disk := diskOf(t, fullDisk)
		fillDisk(t, disk, filepath.Join(disk, "others"), fullReserve*5/4+80<<20)
		c.members = append(c.members, &member{dir: filepath.Join(disk, "data")})
		c.run(i, c.members[0].peer)
	}
	c.settled(3)
	k := newKeeper(c)
	value := unlike(240_000)
	c.troubled(k, func() {
		w := connect(t, c.members[0].process)
		const full, fuller = "SERVER_ERROR out of memory storing object", "store is full: less than"
		set := func(i int) (reply string) {
			eventually(t, "it is stored, or the disks are full", func() error {
				reply = w.ask(t, fmt.Sprintf("set big%d 0 0 %d\r\n%s\r\n", i, len(value), value))
				if reply == "STORED" || reply == full || strings.Contains(reply, fuller) {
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
			w.served(t, fmt.Sprintf("get big%d\r\n", i), fmt.Sprintf("VALUE big%d 0 %d\n%s\nEND", i, len(value), value))
		}
		for i := 0; i < stored; i++ {
			c.gone(w, fmt.Sprint("big", i))
		}
		eventually(t, "the disks have room again", func() error {
			for i := range 3 {
				if reply := set(i); reply != "STORED" {
					return errors.New(reply)
				}
			}
			return nil
		})
		for _, m := range c.members {
			c.full(m, false)
		}
	})
}
