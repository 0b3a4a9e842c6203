package integration_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/terms"
)

// Each key has a replica on one of the two nodes in each zone. Of the four nodes outside the
// coordinator's zone, only the two without a replica receive the value.
func TestGatAtReplicaUsesLocalValue(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		var want strings.Builder
		keys := numberedKeys("k", 8)
		for i, key := range keys {
			value := paddedValue(key, 16_000)
			if i%2 == 0 { // The stored form of this value has a header
				value = string(terms.AppendExplicit(nil, nil)) + value
			}
			dial(t, c.nodes[0]).set(key, value)
			fmt.Fprintf(&want, "VALUE %s 0 %d\r\n%s\r\n", key, len(value), value)
		}
		var sent int64
		for _, n := range c.nodes {
			time.Sleep(time.Second) // The last write reaches all replicas
			before := c.wan.bytes.Load()
			dial(t, n).expectReply("gat 900 "+strings.Join(keys, " ")+"\r\n", want.String()+"END\r\n")
			sent += c.wan.bytes.Load() - before
		}
		if copies := float64(sent) / float64(want.Len()); copies > 3 {
			t.Errorf("each value crossed the zones %.1f times, want about 2", copies)
		}
	})
}
