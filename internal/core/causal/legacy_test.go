package causal_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// legacyCase is a key whose replicas hold counters in the format of releases up to 0.8.0. No code writes that format
// any more, so the cases must not change.
type legacyCase struct {
	Flush   causal.Flush
	Records [][]byte // See decodeLegacy
	Want    []string // The siblings of the merged records, as value@expiry
}

// decodeLegacy decodes the fields of a head, which the causal metadata follows.
func decodeLegacy(t *testing.T, data []byte) causal.Record {
	t.Helper()
	in := wire.NewReader(data)
	h := causal.Head{Ballot: kv.Ballot(in.U64()), Digest: in.U64(), Epoch: kv.Epoch(in.U32())}
	h.Tombstone = in.U8() != 0
	h.Item = kv.Item{CAS: in.U64(), Expiry: int64(in.U64()), Value: in.Next(int(in.U8()))}
	r, err := causal.Decode(h, in.Next(in.Len()))
	if err != nil {
		t.Fatalf("%v: %x", err, data)
	}
	return r
}

func (c *legacyCase) read(r causal.Record) (siblings []string) {
	for _, it := range r.Siblings(nil, c.Flush) {
		siblings = append(siblings, fmt.Sprintf("%s@%d", bytes.TrimSpace(it.Value), it.Expiry))
	}
	return siblings
}

// Legacy records merge and read as they did in their release.
func TestLegacyCountersKeepTheirValues(t *testing.T) {
	data, err := os.ReadFile("testdata/legacy_counters.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range slices.Collect(bytes.Lines(data)) {
		var c legacyCase
		if err := json.Unmarshal(line, &c); err != nil {
			t.Fatal(err)
		}
		var merged, reversed causal.Record
		for k := range c.Records {
			merged = causal.Merge(merged, decodeLegacy(t, c.Records[k]))
			reversed = causal.Merge(reversed, decodeLegacy(t, c.Records[len(c.Records)-1-k]))
		}
		if got := c.read(merged); !slices.Equal(got, c.Want) || reversed.Digest() != merged.Digest() {
			t.Errorf("line %d: got %q and %q, want %q", i+1, got, c.read(reversed), c.Want)
		}
		if len(c.Want) > 0 {
			t.Run(fmt.Sprint("line ", i+1), func(t *testing.T) { c.checkConversion(t, merged) })
		}
	}
}

// checkConversion checks that an increment continues from the value that clients have read, also at the replicas that
// still have a legacy record. Siblings are converted with it, and may add up from then on.
func (c *legacyCase) checkConversion(t *testing.T, old causal.Record) {
	n := node{seat: 9, counter: new(old.Seen.MaxCounter()), record: old, now: 1, epoch: max(c.Flush.Epoch, 1)}
	n.editEnv = func(env *causal.Env) { env.Flush = c.Flush }
	if n.applyOp(incr(0)).Status == kv.NotNumber {
		return
	}
	want := c.Want
	if want[0] == "07@0" { // An increment drops a leading zero
		want = []string{"7@0"}
	}
	for _, data := range c.Records {
		converted, replica := n, node{record: decodeLegacy(t, data)}
		mergeBothWays(t, &converted, &replica)
		if got := c.read(replica.record); len(c.Want) == 1 && !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
