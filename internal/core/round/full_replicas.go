package round

// A value that only the replicas with free space have accepted blocks every later read of its key, because a round
// must complete it and cannot. Three rules keep reads and deletes available:
//
//  1. If no write quorum has free space, a value that grows is refused before any replica sees it. Other values
//     run phase 1 first, which a replica without any space rejects.
//  2. A read, a delete, a touch or an attempt that fails on full replicas is retried once with access to their
//     reserved space. The removal of a part of a value counts as a delete.
//  3. If that fails too, a read returns the version on which the full replicas agree, if they are a write quorum.
//
// The first two rules only change which messages are sent and refused, so they cannot affect safety.

// needsFullReplica reports whether the round's item can be chosen only with a full replica.
func (r *Round) needsFullReplica() bool {
	if r.beliefs.Full == 0 || !r.effect.storesValue() {
		return false
	}
	rule := Tally{route: r.view.Route, minReplicas: r.requiredReplicas()}
	return rule.isAccepted(r.beliefs.Live) && !rule.isAccepted(r.beliefs.Live&^r.beliefs.Full)
}

// lacksSpace reports whether the first rule refuses the item.
func (r *Round) lacksSpace() bool { return r.effect.Grows && r.needsFullReplica() }

// deservesReserve reports whether the second rule covers the round.
func (r *Round) deservesReserve() bool { return !r.effect.storesNewValue() || r.IsInDoubt() }

func (r *Round) canUseReserve() bool { return r.usesReserve && r.deservesReserve() }

// onReplicasFull continues after a phase has failed only because replicas were full.
// The third rule excludes ops.Replicates, which requires the value to reach the local replica and the joining set.
func (r *Round) onReplicasFull(t *Tally) Action {
	switch {
	case !r.deservesReserve() && t.phase == preparing:
		// Reads and deletes must not share the failure of a new value. If the round has several operations, refuse
		// ends it with Split, and the driver runs each operation again in its own round.
		// With NoQuorum, the replicas' responses supply the error.
		return r.refuse(NoQuorum)
	case !r.deservesReserve():
	case !r.usesReserve:
		r.usesReserve = true
		return r.prepare()
	case !r.IsInDoubt() && !r.ops.Replicates:
		return r.readFullReplicas(t)
	}
	return r.retry(t)
}

// readFullReplicas applies the third rule.
//
// Safety: a version that a write quorum still holds after the read began is chosen, and no later one was chosen
// before the read began (see onVersions). Any write quorum will do, whatever the other replicas hold.
func (r *Round) readFullReplicas(t *Tally) Action {
	r.purpose = forFullRead
	r.request = Request{To: t.full, WantsValue: true}
	return Confirm
}

func (r *Round) onFullVersions(t *Tally) Action {
	if !t.isChosen() {
		return r.refuse(NoSpace)
	}
	r.base = base{Record: t.newest, member: t.holder}
	return r.apply(forFullRead)
}

func (r *Round) onAppliedToFullRead() Action {
	if r.effect.isChanged {
		return r.refuse(NoSpace)
	}
	return r.succeed()
}
