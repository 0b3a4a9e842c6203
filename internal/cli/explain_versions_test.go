package cli

import (
	"testing"

	"unkai/internal/api"
)

func TestFormatVersions(t *testing.T) {
	one, two := api.KeyVersion{ID: "7.1", Size: 3, Checksum: "aa"}, api.KeyVersion{ID: "9.2", Tombstone: true}
	got := formatVersions(&api.Explanation{
		Location: api.Location{Key: "cart:7", Bucket: 3, Epoch: 4, Coordinator: "a"},
		States: []api.ReplicaState{
			{Node: "a", Promise: "1.1", Versions: []api.KeyVersion{one, two}},
			{Node: "b", Promise: "0.0"},
			{Node: "c", Error: "timed out"},
		},
	})
	const want = `cart:7: always writable, bucket 3, epoch 4, coordinated by a

NODE  VERSION  STATE
a     7.1      value
a     9.2      tombstone
b     -        no record
c     -        unknown

7.1: 3 bytes, checksum aa, flags 0, never expires

c: timed out

The replicas differ. A write is in flight, or repair has yet to reach this key.
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
