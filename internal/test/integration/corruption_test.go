package integration_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// corruptTables flips one bit per stride bytes in a store's SSTables and blob files, and returns
// the number of flips.
func corruptTables(t *testing.T, dir string, stride int) (n int) {
	t.Helper()
	tables, err := filepath.Glob(filepath.Join(dir, "store", "*.sst"))
	blobs, blobErr := filepath.Glob(filepath.Join(dir, "store", "*.blob"))
	if err := errors.Join(err, blobErr); err != nil {
		t.Fatal(err)
	}
	for _, name := range append(tables, blobs...) {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if len(b) < 4*stride {
			continue
		}
		for at := stride; at < len(b)/2; at += stride { // Spare the index and footer at the end
			b[at] ^= 4
			n++
		}
		if err := os.WriteFile(name, b, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// After bits flip in one node's SSTables, all keys stay readable and the node restores the corrupt
// records from its peers.
func TestCorruptRecordsAreRestored(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dir := t.TempDir()
	all := startCluster(t, 2, withDefaults)
	onDisk := func(c *node.Config) { c.DataDir, c.Store, c.CacheBytes = dir, node.StoreDisk, 8<<20 }
	victim := startWith(t, onDisk, all[0].PeerAddr())
	awaitSettled(t, 3, append(all, victim)...)
	c := dial(t, all[0])
	// Keep values small: Pebble searches for the flipped bit in time quadratic in the block size.
	const keys, size = 1000, 1 << 10
	values := make([]string, keys)
	r := rand.New(rand.NewPCG(1, 2)) // Repetitive values would compress away
	for i := range values {
		text := make([]byte, size)
		for j := range text {
			text[j] = byte('a' + r.IntN(26))
		}
		values[i] = string(text)
		c.set("long"+strconv.Itoa(i), values[i])
	}
	stop(t, victim)
	victim = startWith(t, onDisk, all[0].PeerAddr()) // The restart flushes the WAL to SSTables
	awaitSettled(t, 3, append(all, victim)...)
	stop(t, victim)
	if corruptTables(t, dir, 30_000) == 0 {
		t.Fatal("no SSTable to corrupt")
	}
	victim = startWith(t, onDisk, all[0].PeerAddr())
	awaitSettled(t, 3, append(all, victim)...)
	own := dial(t, victim)
	restored := func() int {
		n := 0
		for line := own.roundTrip("stats\r\n"); line != "END"; line = own.roundTrip("") {
			if v, ok := strings.CutPrefix(line, "STAT unkai_healed "); ok {
				n, _ = strconv.Atoi(v) // A parse error yields 0, which fails the test
			}
		}
		return n
	}
	other := dial(t, victim) // The other nodes ask it only for versions, which need no value
	for until := time.Now().Add(testTimeout); ; time.Sleep(100 * time.Millisecond) {
		for i, want := range values {
			key := "long" + strconv.Itoa(i)
			if got, gotOther := c.get(key), other.get(key); got != want || gotOther != want {
				t.Fatalf("%s has %d and %d bytes", key, len(got), len(gotOther))
			}
		}
		if restored() > 0 {
			break
		}
		if time.Now().After(until) {
			t.Fatal("no record was restored")
		}
	}
	t.Logf("%d records were restored", restored())
}
