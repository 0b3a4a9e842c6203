package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

const corruptionKeys = 600

// A file is corrupted while its node is stopped. Reads never return a wrong value or a miss, and
// they restore the affected keys from other replicas. The operator then empties the store, and the
// node rejoins and copies all its data.
func TestDiskCorrupted(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	// Only large values are stored in blob files.
	t.Run("SSTable", func(t *testing.T) { testCorruptFile(t, ".sst", 400) })
	t.Run("blob file", func(t *testing.T) { testCorruptFile(t, ".blob", 600) })
}

func testCorruptFile(t *testing.T, ext string, valueLen int) {
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	value := func(i int) string {
		r := harness.NewRand(1, i)
		b := make([]byte, valueLen)
		for j := range b {
			b[j] = 0x80 | byte(r.Uint32()) // Compresses poorly and contains no CR or LF
		}
		return string(b)
	}
	conn := harness.Connect(t, c.Members[0].Process)
	for i := range corruptionKeys {
		conn.ExpectReply(t, fmt.Sprintf("set whole%d 0 0 %d\r\n%s\r\n", i, valueLen, value(i)), "STORED")
	}
	// readAll reads every key through one node.
	readAll := func(m *harness.Member) {
		t.Helper()
		c.AwaitReady(m)
		conn := harness.Connect(t, m.Process)
		for i := range corruptionKeys {
			want := fmt.Sprintf("VALUE whole%d 0 %d\n%s\nEND", i, valueLen, value(i))
			harness.MustSucceed(t, fmt.Sprintf("get whole%d", i), func() error {
				got, err := conn.TryRequest(fmt.Sprintf("get whole%d\r\n", i))
				if err == nil && got != want {
					t.Fatalf("whole%d: unexpected reply %.100q", i, got)
				}
				return err
			})
		}
	}
	load := newRandomLoad(c)
	victim := c.Members[1]
	runWithFaults(c, load, func() {
		victim.StopGracefully(t)
		c.StartNode(1, "") // Restarting flushes the WAL to an SSTable
		victim.StopGracefully(t)
		victim.CorruptLargestFile(t, ext, int64(corruptionKeys*valueLen/2))
		c.StartNode(1, "")
		for _, m := range c.Members {
			readAll(m)
		}
		harness.Eventually(t, "the node reports that it restored the corrupt keys", func() error {
			s, err := c.ReadStatus(victim)
			if err != nil {
				return err
			}
			if s.Store.Corrupt == 0 || s.Repair.Restored == 0 || s.Repair.CorruptKeys > 0 {
				return fmt.Errorf("corrupt %d, restored %d, remaining %d", s.Store.Corrupt, s.Repair.Restored, s.Repair.CorruptKeys)
			}
			return nil
		})
		// The running clients keep finding keys in the corrupt block, so the count can rise again.
		harness.Eventually(t, "the text of the status reports the restored keys", func() error {
			if out := c.MustRunCLI(victim, "status"); !strings.Contains(out, "CORRUPT") || !strings.Contains(out, ", 0 keys remaining") {
				return errors.New(out)
			}
			return nil
		})
		if ext == ".sst" { // A corrupt table remains, so the node asks the operator to remove it
			victim.AwaitLog(t, "found a corrupt block")
			victim.AwaitLog(t, "if the block remains")
		}
		victim.StopGracefully(t)
		if err := os.RemoveAll(filepath.Join(victim.Dir, "store")); err != nil {
			t.Fatal(err)
		}
		c.StartNode(1, "")
		victim.AwaitLog(t, "this node rejoins empty and copies its data from the other nodes")
		c.AwaitStable(3)
	})
	for _, m := range c.Members {
		readAll(m)
	}
}
