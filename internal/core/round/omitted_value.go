package round

// If MayOmitValue holds, a round avoids reading and sending a value that its operations do not need. It only ever
// omits the value of its local record:
//
//   - ReadLocal omits it if no operation depends on it.
//   - A promise omits it if the replica holds the same version.
//   - An accept refers to that version if the operations have not changed the value.
//
// Safety: a version identifies one value, so such an accept has the effect of a complete one, or none.

// MayOmitValue reports whether ReadLocal may omit a value that no operation needs, and whether an accept may send a
// patch instead of its value. After a failure, the round uses whole records. The new replicas of a migrating bucket
// would lack the value too.
func (r *Round) MayOmitValue() bool {
	mayBeMissing := r.tries > 0 || r.beliefs.SendsValue || r.view.Route.Migrating
	return !mayBeMissing
}

// omissibleVersion returns the version whose value the next request may omit, or the zero Version. With
// [Operations.Replicates], requests omit nothing, because the replicas must prove that they can read the value.
func (r *Round) omissibleVersion() Version {
	if !r.MayOmitValue() || r.IsInDoubt() || r.ops.Replicates || r.local.CAS == 0 {
		return Version{}
	}
	return r.local.Version
}

// omittedVersion returns Request.ValueOf for an accept: the version whose value the replicas reuse, or the zero Version
// if the accept carries the value. The operations must have kept the value of the base. The accept then omits it if the
// driver has not read it (lacksValue), or if the operations have changed only the metadata, as a touch does. A
// write-back sends a value that the driver has read, because some replica lacks it.
func (r *Round) omittedVersion() Version {
	isOmissible := r.effect.isChanged && r.base.Version == r.omissibleVersion()
	if r.effect.keepsValue && (r.effect.lacksValue || isOmissible) {
		return r.base.Version
	}
	return Version{}
}
