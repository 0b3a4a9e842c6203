package integration_test

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// The writes of one pipeline cannot all claim the same free space, even if their size shows only when
// they run.
func TestPipelinedScriptsStayWithinMaxBytes(t *testing.T) {
	const maxBytes, valueSize, scripts = 1 << 20, 10_000, 400
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all := startCluster(t, size, func(cfg *node.Config) {
					enableRedis(cfg)
					cfg.Store = node.StoreDisk
				})
				req := api.NamespaceRequest{Action: "set", Prefix: "c:"}
				req.MaxBytes = new(int64(maxBytes))
				setNamespace(t, all[0], req)
				time.Sleep(5 * time.Second) // The nodes count the namespace
				conn, err := dialTCP(t, all[0].RedisAddr().String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				var pipeline strings.Builder
				for i := range scripts {
					fmt.Fprintf(&pipeline, "EVAL \"return redis.call('set',KEYS[1],string.rep('x',%d))\" 1 c:%d\r\n", valueSize, i)
				}
				if _, err := io.WriteString(conn, pipeline.String()); err != nil {
					t.Fatal(err)
				}
				stored, replies := 0, bufio.NewReader(conn)
				for range scripts {
					switch reply, err := replies.ReadString('\n'); {
					case reply == "+OK\r\n":
						stored += valueSize
					case !strings.Contains(reply, "is full"):
						t.Fatalf("got %q, %v", reply, err)
					}
				}
				t.Logf("stored %d%%", 100*stored/maxBytes)
				if stored < maxBytes*95/100 || stored > maxBytes*110/100 {
					t.Errorf("the scripts stored %d bytes with a limit of %d", stored, maxBytes)
				}
			})
		})
	}
}
