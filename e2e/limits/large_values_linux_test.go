package limits

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
)

// A node with a full cache serves values of 16 MiB within its memory limit, or warns at its start.
func TestLargeValuesWithinMemoryLimit(t *testing.T) {
	harness.RequireFullTier(t)
	const warning = "the settings need more memory"
	for limit, fits := range map[int]bool{256 << 20: false, 336 << 20: true} {
		t.Run(fmt.Sprint(limit>>20, "MiB"), func(t *testing.T) {
			group := cgroup.New(t, "memory")
			group.LimitMemory(limit)
			m := &harness.Member{Dir: filepath.Join(t.TempDir(), "data")}
			addr := harness.FreeAddr(t)
			args := append(group.CommandPrefix(), harness.BinaryPath(t), "serve", "--data", m.Dir, "--listen", addr, "--peer", harness.FreeAddr(t), "--http", "off", "--max-value", "16MiB", harness.LongTimeoutFlag)
			m.Process = harness.StartProcess(t, "unkai", args[0], args[1:]...)
			m.Addr = addr
			m.AwaitServing(t)
			if hasWarned := strings.Contains(m.Output.String(), warning); hasWarned == fits {
				t.Errorf("the node has warned: %t", hasWarned)
			}
			if !fits {
				return
			}
			value := make([]byte, 16<<20)
			_, _ = rand.NewChaCha8([32]byte{}).Read(value) // It never fails
			conn := harness.Connect(t, m.Process)
			for i := range limit / 3 / 10_000 {
				conn.ExpectReply(t, fmt.Sprintf("set small%d 0 0 10000\r\n%s\r\n", i, value[i:i+10_000]), "STORED")
			}
			var stored atomic.Int64
			harness.RunConcurrently(t, m.Process, 8, func(i int, conn *harness.Conn) error {
				for range 4 {
					replies, err := conn.RoundTrip(fmt.Appendf(nil, "set large%d 0 0 %d\r\n%s\r\nget large%d\r\n", i, len(value), value, i))
					if err != nil {
						return err
					}
					if replies[0].String() == "STORED" { // The node may also reply that it lacks memory
						stored.Add(1)
					}
				}
				return nil
			})
			if stored.Load() < 8 {
				t.Errorf("only %d sets have succeeded", stored.Load())
			}
			t.Log(stored.Load(), "of 32 sets have succeeded")
		})
	}
}
