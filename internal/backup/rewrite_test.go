package backup

import (
	"errors"
	"io"
	"slices"
	"testing"
)

// A client has renamed a key within a group, and a recovery has left its bucket suspect. The group never had both keys.
func TestSuspectGroupKeepsOneState(t *testing.T) {
	c, path := newCluster(1), t.TempDir()
	c.mustBackUp(t, path)
	renamed := c.keys[hashOf(0)]
	renamed.Key = []byte("renamed")
	c.keys[hashOf(0)] = renamed
	d, err := Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	run := &Updater{Source: c.source(), Dir: d, Workers: 1}
	bucket := int(renamed.Hash >> 60)
	hashes := BucketRange(bucket, parts)
	run.DataLoss = []Gap{{First: hashes.First, Last: hashes.Last, Bucket: bucket, Cause: GapSuspect}}
	if err := errors.Join(run.Update(t.Context()), d.Close()); err != nil {
		t.Fatal(err)
	}
	it := d.NewIterator()
	it.OnGap = func(*Gap) {}
	var keys []string
	for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, string(k.Key))
	}
	if !slices.Equal(keys, []string{"key0"}) {
		t.Errorf("the backup has %q", keys)
	}
}
