package stats

import (
	"maps"
	"slices"

	"unkai/internal/api"
	"unkai/internal/peer"
)

// ZoneTraffic returns the traffic with each zone other than ownZone, sorted by zone. port may be nil.
func ZoneTraffic(port *peer.Transport, ownZone string) (out []api.ZoneTraffic) {
	if port == nil {
		return nil
	}
	traffic := port.ZoneTraffic()
	for _, zone := range slices.Sorted(maps.Keys(traffic)) {
		if zone != ownZone {
			out = append(out, api.ZoneTraffic{
				Zone:     zone,
				BytesIn:  traffic[zone].BytesIn,
				BytesOut: traffic[zone].BytesOut,
			})
		}
	}
	return out
}
