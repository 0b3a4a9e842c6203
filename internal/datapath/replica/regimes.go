package replica

import (
	"errors"

	"unkai/internal/core/topology"
)

// Errors of changes that are not made.
var (
	// ErrModeChanging: the members count which keys there are, and none may come meanwhile.
	ErrModeChanging = errors.New("the consistency mode of this key's namespace is changing; try again shortly")
	errOtherRegime  = errors.New("the consistency mode of this key's namespace has just changed; try again")
)

// admitChange is admit for what changes a record, or brings an old one. What is by the rules of
// the other regime than the key's is late; or, if it is old, left over from before that changed:
// then it has nothing to say, and who brings it need not keep it.
func (r *Local) admitChange(c *Call, by topology.Mode, old bool) bool {
	if !r.admit(c) {
		return false
	}
	top := r.topology()
	if by == topology.Strong && !top.HasNamespaces() {
		return true
	}
	ns := top.Namespace(c.Key)
	switch {
	case ns != nil && ns.Change != nil:
		return !c.fail(Failed, ErrModeChanging)
	case top.Mode(ns) == by:
		return true
	case old:
		return !c.fail(OK, nil)
	}
	return !c.fail(Failed, errOtherRegime)
}
