package sentinel

import "slices"

// view is an immutable snapshot of the sentinels and of their master.
type view struct {
	master  offer // Zero if there is none
	self    member
	others  []member
	changed chan struct{} // Closed when the master or the state of a member changes
}

// member is a sentinel, as its latest offer describes it.
type member struct{ offer }

// isUp reports whether the node can be the master.
func (m member) isUp() bool { return !m.hasLapsed && m.Fitness != Unfit }

// servesClients reports whether clients should read from the node.
func (m member) servesClients() bool { return !m.hasLapsed && m.Fitness == Fit }

// looksLike reports whether clients see no difference between two states.
func (m member) looksLike(other member) bool {
	hasSameIdentity := m.node == other.node && m.Redis == other.Redis && m.Sentinel == other.Sentinel
	return hasSameIdentity && m.isUp() == other.isUp() && m.servesClients() == other.servesClients()
}

func (v view) hasMaster() bool { return v.master.node != 0 }

// isMaster reports whether this node is the master.
func (v view) isMaster() bool { return v.master.node == v.self.node }

func (v view) hasSameMaster(other view) bool {
	return v.master.node == other.master.node && v.master.Redis == other.master.Redis
}

func (v view) looksLike(other view) bool {
	return v.hasSameMaster(other) && v.self.looksLike(other.self) &&
		slices.EqualFunc(v.others, other.others, member.looksLike)
}

func (v view) listMembers() []member { return append([]member{v.self}, v.others...) }

// listReplicas returns the members other than the master. It includes those that are down, because
// StackExchange.Redis reads the list only once.
func (v view) listReplicas() []member {
	return slices.DeleteFunc(v.listMembers(), func(m member) bool { return m.node == v.master.node })
}
