package topology

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/wire"
)

// Seal and ApplyDelta reuse the work for the predecessor. After any single edit, they agree with a fresh Seal.
func TestIncrementalSealingNoticesEachEdit(t *testing.T) {
	base := sealed(t, quorumModel{3, 3, 3}.clusterOf(
		"129", "123 joining 124", "124 leaving 123", "123 queued 124", "123 deleting 4"))
	setBucket := func(b int, text string) func(*Topology) {
		return func(top *Topology) { top.ReplicaSets[b] = parseSet(text) }
	}
	for name, edit := range map[string]func(*Topology){
		"nothing":         func(*Topology) {},
		"epoch of a set":  func(top *Topology) { top.ReplicaSets[0].Epoch++ },
		"replicas":        setBucket(0, "139"),
		"joining set":     setBucket(1, "123 joining 125"),
		"leaving set":     setBucket(2, "124 leaving 125"),
		"queued set":      setBucket(3, "123 queued 125"),
		"pending deletes": setBucket(4, "123 deleting 5"),
		"invalid set":     setBucket(0, "11"),
		"N":               func(top *Topology) { top.N = 4 },
		"R":               func(top *Topology) { top.R = 2 },
		"W":               func(top *Topology) { top.W = 2 },
		"node ID":         func(top *Topology) { top.Nodes[4].ID, top.Nodes[3].ID = 7, 6 },
		"seat":            func(top *Topology) { top.Nodes[3].Seat = 8 },
		"flush":           func(top *Topology) { top.FlushEpoch = top.Epoch },
		"lower epoch":     func(top *Topology) { top.Epoch = setEpoch - 1 },
		"lower MaxSeat":   func(top *Topology) { top.MaxSeat = 8 },
		"more buckets": func(top *Topology) {
			top.Buckets, top.ReplicaSets = 32, slices.Repeat(top.ReplicaSets, 2)
		},
	} {
		next := base.cloneNext()
		edit(&next)
		want := next
		want.prevSeal = nil
		err, wantErr := next.Seal(), want.Seal()
		if (err == nil) != (wantErr == nil) {
			t.Errorf("%s: got %v, want %v", name, err, wantErr)
		}
		if err != nil || wantErr != nil {
			continue
		}
		results := []*Topology{&next}
		if next.Buckets == base.Buckets {
			decoded, err := base.ApplyDelta(next.EncodeDelta(base))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			results = append(results, decoded)
		}
		for _, got := range results {
			if !bytes.Equal(got.Encode(), want.Encode()) || !reflect.DeepEqual(got.routes, want.routes) {
				t.Errorf("%s: the result differs from that of a fresh Seal", name)
			}
		}
	}
}

// rawDelta returns a delta with the head and the digest of result, followed by the encoded changes of buckets.
func rawDelta(base, result *Topology, changes ...byte) []byte {
	b := wire.AppendU64([]byte{formatDelta, byte(base.Epoch)}, base.Digest())
	b = wire.AppendU64(b, result.Digest())
	return append(wire.AppendBytes(b, result.seal.head), changes...)
}

// A delta leads only to a later version of the same cluster, even if its digest is right.
func TestDeltaLeadsOnlyToSuccessor(t *testing.T) {
	base := sealed(t, clusterOf(3, "123"))
	for name, edit := range map[string]func(*Topology){
		"same epoch":    func(top *Topology) { top.Epoch = base.Epoch },
		"earlier epoch": func(top *Topology) { top.Epoch = base.Epoch - 1 },
		"other cluster": func(top *Topology) { top.ClusterID++ },
		"fewer seats":   func(top *Topology) { top.MaxSeat-- },
	} {
		next := base.cloneNext()
		edit(&next)
		result := sealed(t, next)
		if result.EncodeDelta(base) != nil {
			t.Errorf("%s: got a delta", name)
		}
		if _, err := base.ApplyDelta(rawDelta(base, result, 0)); !errors.Is(err, errCorrupt) {
			t.Errorf("%s: got %v, want errCorrupt", name, err)
		}
	}
}

// Each of these deltas rewrites buckets with the sets that they already have, so its digest is right.
func TestMalformedBucketChangesAreRejected(t *testing.T) {
	base := sealed(t, clusterOf(1, "1"))
	result := sealed(t, base.cloneNext())
	literal := []byte{0, byte(result.Epoch - setEpoch), 1, 1, 0, 0, 0, 0}
	for name, test := range map[string]struct {
		changes [][]byte
		want    error
	}{
		"first and last bucket": {[][]byte{{2, 0}, literal, {15, 1}}, nil},
		"bucket twice":          {[][]byte{{2, 0}, literal, {0, 1}}, errCorrupt},
		"bucket after the last": {[][]byte{{2, 0}, literal, {16, 1}}, errCorrupt},
		"unknown literal":       {[][]byte{{1, 0, 1}, literal[1:]}, errCorrupt},
		"trailing byte":         {[][]byte{{1, 0}, literal, {0}}, errCorrupt},
	} {
		delta := rawDelta(base, result, slices.Concat(test.changes...)...)
		if _, err := base.ApplyDelta(delta); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func TestDeltaHeaderIsChecked(t *testing.T) {
	base := sealed(t, clusterOf(1, "1"))
	delta := rawDelta(base, sealed(t, base.cloneNext()), 0)
	for name, b := range map[string][]byte{"truncated": delta[:9], "full": append([]byte{formatFull}, delta[1:]...)} {
		if _, _, err := DeltaBase(b); err == nil {
			t.Errorf("%s: DeltaBase succeeded", name)
		}
	}
	delta[1]--
	if _, err := base.ApplyDelta(delta); !errors.Is(err, ErrBaseMismatch) {
		t.Errorf("wrong base epoch: got %v, want ErrBaseMismatch", err)
	}
}

// A delta holds a patch only if its result is within the decoder's limit.
func TestDeltaHoldsPatchOnlyIfItCanBeApplied(t *testing.T) {
	for _, test := range []struct {
		nodes int
		want  byte
	}{{2, formatPatch}, {9, formatDelta}} {
		pair := []Topology{clusterOf(1, "1"), clusterOf(test.nodes, "1")}
		pair[1].Epoch++
		for i := range pair {
			for n := range pair[i].Nodes { // The long zone name makes the patch much shorter than the head.
				pair[i].Nodes[n].Zone = strings.Repeat("z", 500)
			}
		}
		base := sealed(t, pair[0])
		delta := sealed(t, pair[1]).EncodeDelta(base)
		if _, err := base.ApplyDelta(delta); err != nil || delta[0] != test.want {
			t.Errorf("%+v: got the format %d, and %v", test, delta[0], err)
		}
	}
}

func TestDecodeLimitsTheHead(t *testing.T) {
	padded := append([]byte("{}"), bytes.Repeat([]byte(" "), maxHeadSize)...)
	if _, err := decodeHead(padded[:maxHeadSize]); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	for _, size := range []int{0, maxHeadSize + 1} {
		if _, err := decodeHead(padded[:size]); !errors.Is(err, errCorrupt) {
			t.Errorf("%d bytes: got %v, want errCorrupt", size, err)
		}
	}
}
