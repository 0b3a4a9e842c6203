package pebblefmt

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// tableKeys are the keys of a table in which each key has its own block.
var tableKeys = []string{"b", "c", "d", "e", "f"}

func buildKeyTable(t *testing.T, extra ...write) []byte {
	var writes []write
	for _, key := range tableKeys {
		writes = append(writes, set(key, 1))
	}
	return buildTable(t, 1, append(writes, extra...)...)
}

// The test corrupts each subset of a table's blocks. The scan returns the other keys. It reports a loss unless
// readable keys show that all holes are outside the table. The nearest readable keys enclose the loss.
func TestLossEnclosesUnreadableBlocks(t *testing.T) {
	disk, data := newTestDisk(t), buildKeyTable(t)
	blocks := layoutOf(t, data).Data
	if len(blocks) != len(tableKeys) {
		t.Fatalf("the table has %d blocks", len(blocks))
	}
	for _, table := range []Table{keyRange("b", "f", false, false), keyRange("c", "e", true, false)} {
		first, last := string(table.Smallest.UserKey), string(table.Largest.UserKey)
		for corrupt := range 1 << len(blocks) {
			var offsets []uint64
			var readable, values []string
			for i, key := range tableKeys {
				if corrupt&(1<<i) != 0 {
					offsets = append(offsets, blocks[i].Offset)
				} else if readable = append(readable, key); first <= key && key <= last {
					values = append(values, key+"1")
				}
			}
			var want []string // The bounds of the loss
			for _, key := range tableKeys {
				next, isReadable := slices.BinarySearch(readable, key)
				before, after := append([]string{""}, readable...)[next], append(readable, last)[next]
				if !isReadable && before < last && after > first {
					want = []string{append(want, before)[0], after}
				}
			}
			disk.write(t, TableName(1), data, offsets...)
			got, losses := scanAll(t, configOf(disk, table))
			var bounds []string
			for _, loss := range losses {
				bounds = append(bounds, string(loss.First), string(loss.Last))
				if !errors.Is(loss.Err, errCorruptBlock) {
					t.Errorf("the cause of the loss is %v", loss.Err)
				}
			}
			if got != strings.Join(values, " ") || !slices.Equal(bounds, want) {
				t.Errorf("%s to %s, blocks %05b are corrupt: got %q and the loss %q, want %q and %q",
					first, last, corrupt, got, bounds, values, want)
			}
		}
	}
}

// An older version in a readable block does not hide the loss of a table's first key.
func TestLossOfNewestVersionIsReported(t *testing.T) {
	disk := newTestDisk(t)
	disk.write(t, TableName(1), buildTable(t, 1, set("a", 2), set("a", 1)), 0)
	if _, losses := scanAll(t, configOf(disk, keyRange("a", "a", false, false))); len(losses) != 1 {
		t.Errorf("the losses are %v", losses)
	}
}

// If a table's metadata is unreadable, the scan still finds its keys, and reports that any of them may be affected.
func TestUnreadableMetadataLosesWholeRange(t *testing.T) {
	disk := newTestDisk(t)
	data := buildKeyTable(t, deleteRange("x", "y", 1))
	layout := layoutOf(t, data)
	for part, at := range map[string]uint64{
		"index": layout.Index[0].Offset, "range deletions": layout.RangeDel.Offset,
		"properties": layout.Properties.Offset, "footer": uint64(len(data) - 1),
	} {
		disk.write(t, TableName(1), data, at)
		for want, table := range map[string]Table{
			"b1 c1 d1 e1 f1": keyRange("b", "y", false, true), "c1 d1": keyRange("c", "e", true, true),
		} {
			got, losses := scanAll(t, configOf(disk, table))
			if got != want || len(losses) != 1 || !errors.Is(losses[0].Err, errCorruptBlock) {
				t.Fatalf("corrupt %s: got %q and %v, want %q", part, got, losses, want)
			}
			l := losses[0]
			if !slices.Equal(l.First, table.Smallest.UserKey) || !slices.Equal(l.Last, table.Largest.UserKey) {
				t.Errorf("corrupt %s: the loss is from %q to %q", part, l.First, l.Last)
			}
		}
	}
}

// A failed call causes a loss, unless the result is complete. It leaks no file.
func TestScanReportsEachFailedCall(t *testing.T) {
	disk := newTestDisk(t)
	disk.write(t, TableName(1), buildKeyTable(t, deleteRange("c", "e", 2)))
	disk.failEachCall(func(call int) {
		got, losses := scanAll(t, configOf(disk, keyRange("b", "f", false, false)))
		hasFailed := disk.countdown <= 0
		if (len(losses) > 0) != hasFailed || (!hasFailed && got != "b1 e1 f1") || disk.open != 0 {
			t.Errorf("call %d: got %q, the losses %v and %d open files", call, got, losses, disk.open)
		}
	})
}

func TestLossesAreSortedByFile(t *testing.T) {
	var tables []Table
	var want, got []string
	for number := range uint64(10) {
		tables, want = append(tables, Table{File: number}), append(want, TableName(number))
	}
	_, losses := scanAll(t, configOf(newTestDisk(t), tables...))
	for _, loss := range losses {
		got = append(got, loss.File)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
