package eventual

// Stats holds a Coordinator's counters.
type Stats struct {
	UnderReplicated int64 // Writes acknowledged with fewer than W copies
	Hinted          int64 // Writes sent to fallback nodes
	HandedOff       int64 // Hints delivered to replicas
	PeerReads       int64 // Operations that fetched the key from other nodes
	SiblingReads    int64 // Reads that found siblings
}

// Stats returns the current counters.
func (c *Coordinator) Stats() Stats {
	n := &c.counters
	return Stats{
		n.underReplicated.Load(), n.hinted.Load(), n.handedOff.Load(), n.peerReads.Load(), n.siblingReads.Load(),
	}
}
