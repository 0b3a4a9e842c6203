package peer

import "unkai"

// Who is asked nothing for long needs no connection: in a large cluster that is nearly everybody.
// That one was closed for this says nothing about the node, which counts as it did. Others may know
// better; they are told by Presume.

// presence is what was found last of a node: by this one when it was connected, or by others since.
type presence struct {
	run  uint64
	dead bool
}

// KeepConnected says to which nodes connections stay while nobody uses them. To others they are closed
// after half a minute, and made again when the node is asked something: until that fails it
// counts as alive, so who calls Keep has to find out in other ways who is dead, and say so by
// Presume. With nil, as without a call, all connections stay, and tell who is dead.
func (p *Transport) KeepConnected(ids []unkai.NodeID) {
	kept := make(map[unkai.NodeID]bool, len(ids))
	for _, id := range ids {
		kept[id] = true
	}
	p.knowing.Lock()
	defer p.knowing.Unlock()
	if p.kept.Store(&kept); ids == nil {
		p.kept.Store(nil)
	}
	for id, r := range *p.peers.Load() {
		if p.stays(id) {
			r.open()
		}
	}
}

// stays reports whether the connection to a node stays while nobody uses it.
func (p *Transport) stays(id unkai.NodeID) bool {
	kept := p.kept.Load()
	return kept == nil || (*kept)[id]
}

// SetPresumedBootID says which run of a node others see; 0: it is dead. That counts while this node does
// not see for itself. Of what it hears again and again only news matters: a node that could not be
// reached is tried at once when another run of it is there, and one that is dead no more, unless
// Keep wants it.
func (p *Transport) SetPresumedBootID(id unkai.NodeID, run uint64) {
	r := (*p.peers.Load())[id]
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := presence{run, run == 0}
	if r.told == now {
		return
	}
	r.told = now
	if !r.keeps {
		r.presumed.Store(run)
		return
	}
	select {
	case r.moved <- struct{}{}: // heeded if there is no connection
	default:
	}
}

// open is the small connection, which is made if there is none; nil: it was lost, and is not
// there again yet.
func (r *remote) open() *outbound {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.keeps {
		o := newOutbound(r)
		if !r.port.add(o, func() { r.keep(o) }) { // which waits for the lock
			return nil
		}
		r.keeps = true
		r.small.Store(o)
	}
	return r.small.Load()
}

// rest closes the small connection, which nobody has used for long, unless it is to stay.
func (r *remote) rest(o *outbound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.port.stays(r.id) {
		return
	}
	o.mu.Lock()
	unused := !o.closed && !o.retired && len(o.slots) == len(o.free)
	if unused {
		o.retired, o.rested = true, true
		r.keeps = false
		r.presumed.Store(r.told.run)
		r.small.Store(nil) // before a call finds that o takes none
	}
	o.mu.Unlock()
	if unused {
		o.abort(errUnused)
	}
}

// isDead reports whether a node that cannot be reached need not be dialled any more.
func (r *remote) isDead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.told.dead || r.port.stays(r.id) {
		return false
	}
	r.keeps = false
	return true
}
