package round

// A round whose operations have changed nothing needs no proposal. It only has to show that the local record is
// chosen. It therefore reads the replicas' versions, and starts phase 1 if they do not show that.

// confirm checks whether the local record is chosen, after operations that have not changed it.
func (r *Round) confirm() Action {
	r.request = Request{To: r.view.AllMembers()}
	return Confirm
}

// onVersions continues after Confirm.
//
// Safety: if a write quorum still holds the local version after the operations began, that version is chosen, and
// no later one was chosen before they began. The local replica need not be in that quorum.
func (r *Round) onVersions(t *Tally) Action {
	if r.purpose == forFullRead { // A read from the replicas that are out of space (full_replicas.go)
		return r.onFullVersions(t)
	}
	isConfirmed := t.isChosen() && t.newest.Version == r.local.Version
	switch {
	case isConfirmed && !r.needsReplication(t):
		return r.succeed()
	case r.view.Route.Write.IsImpossible(t.fenced): // A minority may stay in an older epoch for long
		return r.retry(t)
	}
	// Phase 1 starts once the other coordinators let this one proceed.
	return r.acquireTurn(forPrepare)
}

// needsReplication reports whether Operations.Replicates requires phase 2, because the local replica or the
// joining set may lack the newest value. Repair and migration set that flag. If no response has a value, only a local
// value needs to be replaced. Otherwise the joining set may lack a value that was accepted before the migration began.
func (r *Round) needsReplication(t *Tally) bool {
	if !r.ops.Replicates {
		return false
	}
	isStoredLocally := t.holders&r.view.selfMask() != 0
	if t.newest.Ballot == 0 {
		return !isStoredLocally && r.local.Ballot != 0
	}
	predatesMigration := r.view.Route.Joining && t.newest.Epoch < r.view.Route.ChangedEpoch
	return !isStoredLocally || predatesMigration
}
