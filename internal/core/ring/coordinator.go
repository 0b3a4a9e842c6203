package ring

import "slices"

// PickCoordinator returns the index of the replica that coordinates a key, or -1 if none is usable.
// It defines the order of coordinators for nodes, gateways and clients: first the replicas in the
// preferred zone, then the others, each in the bucket's order. A nil inZone prefers no zone.
// inZone can also select a single node, the home node.
func PickCoordinator[T any](replicas []T, inZone, usable func(T) bool) int {
	if inZone != nil {
		for i, r := range replicas {
			if inZone(r) && usable(r) {
				return i
			}
		}
	}
	return slices.IndexFunc(replicas, usable)
}
