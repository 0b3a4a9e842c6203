package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// Two of three disks are full. Sets fail, and the keys can still be read and deleted.
func TestDiskFullAtQuorum(t *testing.T) {
	long(t)
	t.Parallel()
	disks := []string{t.TempDir(), diskOf(t, 64<<20), diskOf(t, 64<<20)}
	c := &cluster{t: t}
	for i, disk := range disks {
		c.members = append(c.members, &member{dir: filepath.Join(disk, "data")})
		c.run(i, c.members[0].peer)
	}
	c.settled(3)
	const keys = 12
	w := connect(t, c.members[0].process)
	for i := range keys {
		w.served(t, fmt.Sprintf("set k%d 0 0 3\r\nold\r\n", i), "STORED")
	}
	for _, disk := range disks[1:] {
		fillDisk(t, disk, filepath.Join(disk, "others"), 0)
	}
	c.full(c.members[0], true)
	for i := range keys {
		key, value := fmt.Sprint("k", i), "3\nold"
		w := connect(t, c.members[i%3].process)
		switch reply := w.ask(t, "set "+key+" 0 0 6\r\nlonger\r\n"); {
		case reply == "STORED": // before the coordinator heard of the full disks
			value = "6\nlonger"
		case strings.Contains(reply, "in doubt"):
			t.Logf("set %s: %s", key, reply)
			c.gone(w, key)
			continue
		}
		w.served(t, "get "+key+"\r\n", "VALUE "+key+" 0 "+value+"\nEND")
		c.gone(w, key)
	}
}
