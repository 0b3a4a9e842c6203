package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// Two of three disks are full. Sets fail, and the keys can still be read, touched and deleted.
func TestDiskFullAtQuorum(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	disks := []string{t.TempDir(), mountDisk(t, 64<<20), mountDisk(t, 64<<20)}
	c := &cluster{t: t}
	for i, disk := range disks {
		c.members = append(c.members, &member{dir: filepath.Join(disk, "data")})
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(3)
	const keys = 12
	conn := connect(t, c.members[0].process)
	for i := range keys {
		conn.expectServed(t, fmt.Sprintf("set k%d 0 0 3\r\nold\r\n", i), "STORED")
	}
	for _, disk := range disks[1:] {
		fillDisk(t, disk, filepath.Join(disk, "others"), 0)
	}
	awaitDiskFull(c, c.members[0], true)
	for i := range keys {
		key, value := fmt.Sprint("k", i), "3\nold"
		conn := connect(t, c.members[i%3].process)
		switch reply := conn.mustRequest(t, "set "+key+" 0 0 6\r\nlonger\r\n"); {
		case reply == "STORED": // The coordinator does not know yet that the disks are full
			value = "6\nlonger"
		case strings.Contains(reply, "in doubt"):
			t.Logf("set %s: %s", key, reply)
			deleteKey(c, conn, key)
			continue
		}
		conn.expectServed(t, "get "+key+"\r\n", "VALUE "+key+" 0 "+value+"\nEND")
		conn.expectServed(t, "gat 9000 "+key+"\r\n", "VALUE "+key+" 0 "+value+"\nEND")
		deleteKey(c, conn, key)
	}
}
