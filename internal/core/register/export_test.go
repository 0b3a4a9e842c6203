package register

import "slices"

// Part gives a copy of a proposer memory of its own.
func (p *Proposer) Part() { p.tried = slices.Clone(p.tried) }

// Inner is what else tells proposers apart.
func (p *Proposer) Inner() []uint64 {
	again := uint64(0)
	if p.again {
		again = 1
	}
	if p.maybe {
		again |= 2
	}
	inner := []uint64{uint64(p.seen), uint64(p.first), p.MinCounter, uint64(p.Votes.Holder), uint64(p.held), uint64(p.Votes.Unchanged), uint64(p.Votes.FirstProposed), uint64(p.Votes.PurgedUpTo), again, uint64(p.under), p.BaseCAS, p.CAS, uint64(p.Lineage.Since), uint64(p.Lineage.Base)}
	for _, t := range p.tried {
		inner = append(inner, uint64(t.ballot), t.base, t.unique)
	}
	return inner
}
