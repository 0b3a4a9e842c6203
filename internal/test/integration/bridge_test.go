package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/node"
)

// Sites a and b cannot reach each other, but both reach site c. The placement ignores the sites, so some
// coordinators have no quorum. The routers in site c must then find another replica.
func TestBridgeNodeServesAllKeys(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, 0, 0, 0, func(cfg *node.Config) { cfg.Zone = "" })
		c.wan.cutPairs[zoneA][zoneB].Store(true)
		defer c.wan.cutPairs[zoneA][zoneB].Store(false)
		time.Sleep(2 * time.Second) // The nodes detect the partition
		for _, conn := range c.clientsIn(t, zoneC) {
			for i := range 200 {
				for _, request := range []string{"ms k%d 1\r\nx\r\n", "mg k%d\r\n"} {
					if got := conn.roundTrip(fmt.Sprintf(request, i)); got != "HD" {
						t.Fatalf("%q of key %d: %s", request, i, got)
					}
				}
			}
		}
	})
}
