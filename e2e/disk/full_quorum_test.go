package disk

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
)

// Two of three disks are full. Sets fail, and the keys can still be read, touched and deleted.
func TestDiskFullAtQuorum(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	disks := []string{t.TempDir(), mount.Tmpfs(t, 64<<20), mount.Tmpfs(t, 64<<20)}
	c := &harness.Cluster{T: t}
	for i, disk := range disks {
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(disk, "data")})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	const keys = 12
	conn := harness.Connect(t, c.Members[0].Process)
	for i := range keys {
		conn.ExpectServed(t, fmt.Sprintf("set k%d 0 0 3\r\nold\r\n", i), "STORED")
	}
	for _, disk := range disks[1:] {
		mount.Fill(t, disk, filepath.Join(disk, "others"), 0)
	}
	awaitDiskFull(c, c.Members[0], true)
	for i := range keys {
		key, value := fmt.Sprint("k", i), "3\nold"
		conn := harness.Connect(t, c.Members[i%3].Process)
		switch reply := conn.MustRequest(t, "set "+key+" 0 0 6\r\nlonger\r\n"); {
		case reply == "STORED": // The coordinator does not know yet that the disks are full
			value = "6\nlonger"
		case strings.Contains(reply, "in doubt"):
			t.Logf("set %s: %s", key, reply)
			deleteKey(c, conn, key)
			continue
		}
		conn.ExpectServed(t, "get "+key+"\r\n", "VALUE "+key+" 0 "+value+"\nEND")
		conn.ExpectServed(t, "gat 9000 "+key+"\r\n", "VALUE "+key+" 0 "+value+"\nEND")
		deleteKey(c, conn, key)
	}
}
