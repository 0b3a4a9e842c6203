package disk

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/test/testenv"
)

// closingBatchSize exceeds half the memtable of a node with 256 MiB. Pebble closes the WAL directly after
// such a batch, and one fsync can cover both the batch and the WAL's trailer.
const closingBatchSize = 3 << 20

// heldWAL is the newest WAL of a node. A tracer blocks the system call that closes it. The commit of a
// batch that closes the WAL therefore never returns, and the node cannot acknowledge that batch.
type heldWAL struct {
	path   string
	number uint32
	tracer *harness.Process
}

func holdNewestWAL(t *testing.T, m *harness.Member) heldWAL {
	paths, err := filepath.Glob(filepath.Join(m.Dir, "store", "*.log"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("%s has no WAL: %v", m.Name, err)
	}
	path := paths[len(paths)-1]
	number, _ := pebblefmt.ParseWALName(filepath.Base(path))
	tracer := &harness.Member{Process: harness.StartProcess(t, "strace", testenv.RequireProgram(t, "strace", "strace"),
		"--attach", strconv.Itoa(m.Cmd.Process.Pid), "--follow-forks", "--output", os.DevNull,
		"--trace-path", path, "--trace=close", "--inject=close:delay_enter=3600s")}
	tracer.AwaitLog(t, "attached")
	return heldWAL{path, uint32(number), tracer.Process}
}

func (w heldWAL) read(t *testing.T) pebblefmt.Log {
	data, err := os.ReadFile(w.path)
	if err != nil {
		t.Fatal(err)
	}
	return pebblefmt.Log{Data: data, Number: w.number}
}

func (w heldWAL) awaitTrailer(t *testing.T) {
	harness.Eventually(t, w.path+" has a trailer", func() error {
		if !w.read(t).FindEnd().Closed {
			return harness.ErrNotYet
		}
		return nil
	})
}

// losePageOfLastBatch zeroes a page in the middle of the batch that has closed the WAL.
func (w heldWAL) losePageOfLastBatch(t *testing.T) {
	const pageSize = 4096
	log := w.read(t)
	lastSize := 0
	for batch := range log.Records() {
		lastSize = len(batch)
	}
	if lastSize < closingBatchSize {
		t.Fatalf("the last batch of %s has only %d bytes", w.path, lastSize)
	}
	page := (log.FindEnd().Intact - lastSize/2) / pageSize
	clear(log.Data[page*pageSize:][:pageSize])
	if err := os.WriteFile(w.path, log.Data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// All nodes lose power while they commit a large batch. Each keeps the WAL's trailer, but loses a page of
// the batch. They start without an operator, and have every acknowledged write.
func TestPowerLossKeepsTrailerAndLosesPage(t *testing.T) {
	harness.RequireIdleMachine(t) // A traced node misses the batch if a peer connection times out
	const smallKeys, largeKeys, largeSize = 50, 4, 900_000
	c := &harness.Cluster{T: t, Flags: []string{"--max-value", "4MiB", "--buckets", "16"}}
	for i := range 3 {
		c.Members = append(c.Members, cgroup.NewSmallMember(t))
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	random := make([]byte, closingBatchSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // It never fails
	largeValue := func(i int) []byte { return random[i : i+largeSize] }
	conn := harness.Connect(t, c.Members[0].Process)
	for i := range largeKeys {
		conn.ExpectServed(t, fmt.Sprintf("set large%d 0 0 %d\r\n%s\r\n", i, largeSize, largeValue(i)), "STORED")
	}
	c.WriteKeys(smallKeys)
	c.MustRunCLI(c.Members[0], "repair") // No earlier write may still be in flight

	var wals []heldWAL
	for _, m := range c.Members {
		wals = append(wals, holdNewestWAL(t, m))
	}
	if _, err := fmt.Fprintf(conn, "set unacknowledged 0 0 %d\r\n%s\r\n", len(random), random); err != nil {
		t.Fatal(err)
	}
	for _, wal := range wals {
		wal.awaitTrailer(t)
	}
	for i, m := range c.Members {
		m.SendSignal(t, os.Kill)
		wals[i].tracer.Kill(t) // It would keep the node from exiting
		m.AwaitExit(t)
	}
	if reply, _ := conn.Reader.ReadString('\n'); strings.HasPrefix(reply, "STORED") { // Usually the connection is closed
		t.Fatal("the last write was acknowledged")
	}

	for i, wal := range wals {
		wal.losePageOfLastBatch(t)
		c.LaunchNode(i, "")
	}
	for _, m := range c.Members {
		harness.Eventually(t, m.Name+" is ready", func() error {
			var s api.Status
			if err := m.GetJSON("/v1/status", &s); err != nil || s.Ready {
				return err
			}
			if s.Damage != "" {
				t.Fatalf("%s reports damage: %s", m.Name, s.Damage)
			}
			return harness.ErrNotYet
		})
	}
	c.AwaitStable(3)
	c.CheckKeys(smallKeys)
	conn = harness.Connect(t, c.Members[0].Process)
	for i := range largeKeys {
		conn.ExpectServed(t, fmt.Sprintf("mg large%d v\r\n", i), fmt.Sprintf("VA %d\n%s", largeSize, largeValue(i)))
	}
	conn.ExpectServed(t, "mg unacknowledged\r\n", "EN")
}
