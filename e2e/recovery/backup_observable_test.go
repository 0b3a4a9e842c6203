package recovery

import (
	"fmt"
	"testing"

	"unkai/e2e/internal/harness"
)

// keyKinds has a prefix for each way to store a key.
var keyKinds = []string{"strong:", "group:", "cart:", "cache:"}

func createNamespaces(c *harness.Cluster) {
	for _, flags := range [][]string{
		{"group:", "--hash-tags"}, {"cart:", "--r=1", "--w=2"}, {"cache:", "--evict", "--max-bytes=100MiB"},
	} {
		c.RunWhenReady(c.Members[0], append([]string{"namespace", "set", "--yes"}, flags...)...)
	}
}

func TestRestoreKeepsStalenessAndOmitsPlaceholders(t *testing.T) {
	c, dir := newDisasterCluster(t, 3), t.TempDir()
	createNamespaces(c.Cluster)
	conn := harness.Connect(t, c.Members[0].Process)
	for _, prefix := range keyKinds {
		conn.ExpectServed(t, fmt.Sprintf("ms %sstale 1\r\nv\r\n", prefix), "HD")
		conn.ExpectServed(t, fmt.Sprintf("ms %sempty 0\r\n\r\n", prefix), "HD")
	}
	c.RunWhenReady(c.Members[0], "backup", dir)
	for _, prefix := range keyKinds {
		conn.ExpectServed(t, fmt.Sprintf("md %sstale I\r\n", prefix), "HD")
		conn.ExpectServed(t, fmt.Sprintf("mg %sstale\r\n", prefix), "HD X W")
		conn.ExpectServed(t, fmt.Sprintf("mg %splaceholder N300\r\n", prefix), "HD W")
	}
	c.RunWhenReady(c.Members[0], "backup", dir)

	target := &harness.Cluster{T: t, Flags: c.Flags}
	target.GrowTo(2)
	target.RunWhenReady(target.Members[0], "restore", dir)
	conn = harness.Connect(t, target.Members[0].Process)
	for _, prefix := range keyKinds {
		conn.ExpectServed(t, fmt.Sprintf("mg %sstale v\r\n", prefix), "VA 1 X W\nv")
		conn.ExpectServed(t, fmt.Sprintf("mg %sempty v\r\n", prefix), "VA 0\n")
		conn.ExpectServed(t, fmt.Sprintf("mg %splaceholder v\r\n", prefix), "EN")
	}
}
