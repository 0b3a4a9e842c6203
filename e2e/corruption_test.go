package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const corruptionKeys = 600

// A file is corrupted while its node is stopped. Reads never return a wrong value or a miss, and
// they restore the affected keys from other replicas. The operator then empties the store, and the
// node rejoins and copies all its data.
func TestDiskCorrupted(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	// Only large values are stored in blob files.
	t.Run("SSTable", func(t *testing.T) { testCorruptFile(t, ".sst", 400) })
	t.Run("blob file", func(t *testing.T) { testCorruptFile(t, ".blob", 600) })
}

func testCorruptFile(t *testing.T, ext string, valueLen int) {
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	value := func(i int) string {
		r := newRand(1, i)
		b := make([]byte, valueLen)
		for j := range b {
			b[j] = 0x80 | byte(r.Uint32()) // Compresses poorly and contains no CR or LF
		}
		return string(b)
	}
	conn := connect(t, c.members[0].process)
	for i := range corruptionKeys {
		conn.expectReply(t, fmt.Sprintf("set whole%d 0 0 %d\r\n%s\r\n", i, valueLen, value(i)), "STORED")
	}
	// readAll reads every key through one node.
	readAll := func(m *member) {
		t.Helper()
		c.awaitReady(m)
		conn := connect(t, m.process)
		for i := range corruptionKeys {
			want := fmt.Sprintf("VALUE whole%d 0 %d\n%s\nEND", i, valueLen, value(i))
			mustSucceed(t, fmt.Sprintf("get whole%d", i), func() error {
				got, err := conn.tryRequest(fmt.Sprintf("get whole%d\r\n", i))
				if err == nil && got != want {
					t.Fatalf("whole%d: unexpected reply %.100q", i, got)
				}
				return err
			})
		}
	}
	load := newRandomLoad(c)
	victim := c.members[1]
	runWithFaults(c, load, func() {
		victim.stopGracefully(t)
		c.startNode(1, "") // Restarting flushes the WAL to an SSTable
		victim.stopGracefully(t)
		victim.corruptLargestFile(t, ext, int64(corruptionKeys*valueLen/2))
		c.startNode(1, "")
		for _, m := range c.members {
			readAll(m)
		}
		eventually(t, "the node reports that it restored the corrupt keys", func() error {
			s, err := c.readStatus(victim)
			if err != nil {
				return err
			}
			if s.Store.Corrupt == 0 || s.Repair.Restored == 0 || s.Repair.CorruptKeys > 0 {
				return fmt.Errorf("corrupt %d, restored %d, remaining %d", s.Store.Corrupt, s.Repair.Restored, s.Repair.CorruptKeys)
			}
			return nil
		})
		// The running clients keep finding keys in the corrupt block, so the count can rise again.
		eventually(t, "the text of the status reports the restored keys", func() error {
			if out := c.mustRunCLI(victim, "status"); !strings.Contains(out, "CORRUPT") || !strings.Contains(out, ", 0 keys remaining") {
				return errors.New(out)
			}
			return nil
		})
		if ext == ".sst" { // A corrupt table remains, so the node asks the operator to remove it
			victim.awaitLog(t, "found a corrupt block")
			victim.awaitLog(t, "if the block remains")
		}
		victim.stopGracefully(t)
		if err := os.RemoveAll(filepath.Join(victim.dir, "store")); err != nil {
			t.Fatal(err)
		}
		c.startNode(1, "")
		victim.awaitLog(t, "this node rejoins empty and copies its data from the other nodes")
		c.awaitStable(3)
	})
	for _, m := range c.members {
		readAll(m)
	}
}
