package register

import "slices"

// CloneAttempts stops a copied Proposer from sharing memory with the original.
func (p *Proposer) CloneAttempts() { p.attempts = slices.Clone(p.attempts) }

// Fingerprint returns the remaining state that distinguishes two proposers.
func (p *Proposer) Fingerprint() []uint64 {
	flags := uint64(0)
	if p.failedAgain {
		flags = 1
	}
	if p.maybeChosen {
		flags |= 2
	}
	fields := []uint64{uint64(p.maxSeen), uint64(p.firstBallot), p.MinCounter, uint64(p.Votes.Holder), uint64(p.firstHolders), uint64(p.Votes.Unchanged), uint64(p.Votes.FirstProposed), uint64(p.Votes.PurgedUpTo), flags, uint64(p.firstEpoch), p.BaseCAS, p.CAS, uint64(p.Lineage.Since), uint64(p.Lineage.Base)}
	for _, t := range p.attempts {
		fields = append(fields, uint64(t.ballot), t.baseCAS, t.cas)
	}
	return fields
}
