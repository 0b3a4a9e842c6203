package replica

import (
	"errors"

	"unkai/internal/core/topology"
)

// A namespace is either strong or always writable, and the two modes store different kinds of record. An
// operator can change the mode of a namespace that has no keys. This file keeps writes out of the namespace
// during the change, and writes of the old mode out after it.

// Errors for writes that a consistency mode change prevents.
var (
	// ErrModeChanging means that the nodes are counting the namespace's keys, so none may be added.
	ErrModeChanging = errors.New("the consistency mode of this key's namespace is changing; try again shortly")
	errWrongMode    = errors.New("the consistency mode of this key's namespace has just changed; try again")
)

// admitChange is admitCall for writes. It also checks that the key is in the given consistency
// mode, and fails a new write if not. If isReplay is set, the call carries an existing record,
// which must predate the mode change. That call succeeds without effect, so the sender can discard
// the record.
func (r *Local) admitChange(c *Call, mode topology.Mode, isReplay bool) bool {
	if !r.admitCall(r.topology(), c) {
		return false
	}
	top := r.topology()
	if mode == topology.Strong && !top.HasNamespaces() {
		return true
	}
	ns := top.Namespace(c.Key)
	switch {
	case ns != nil && ns.Change != nil:
		c.completeWith(Failed, ErrModeChanging)
	case top.Mode(ns) == mode:
		return true
	case isReplay:
		c.completeWith(OK, nil)
	default:
		c.completeWith(Failed, errWrongMode)
	}
	return false
}
