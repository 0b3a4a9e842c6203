package status

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/membership"
	"unkai/internal/datapath/replica"
	"unkai/internal/monitor/retries"
	"unkai/internal/peer"
	"unkai/internal/security/certs"
)

// The values of api.Impairment.Task that this package reports, besides those of package retries.
const (
	taskCertificate  = "certificate"
	taskPeerKey      = "peer_key"
	taskConnections  = "connections"
	taskIdentity     = "identity"
	taskAddress      = "address"
	taskSiblings     = "siblings"
	taskRedisAddress = "redis_address"
)

// SelfCheck finds the impairments that the membership does not see itself. An impairment is something
// that a running node cannot do, such as reconnecting to its peers. Heartbeats carry impairments to the
// other nodes. Set the exported fields before the network starts.
type SelfCheck struct {
	Self    unkai.NodeID
	Members *membership.Membership
	Port    *peer.Transport // nil on a simulated network
	Certs   *certs.Store    // nil without TLS
	Retries *retries.Tracker
	// CheckPeerKey returns an error if a restart could not load the peer key.
	CheckPeerKey func() error
	// CheckRedisAddress returns an error if Sentinel clients cannot reach this node. It is nil without a Sentinel port.
	CheckRedisAddress func() error
	// LoopbackNames describes the listen addresses whose host names resolve to loopback addresses.
	LoopbackNames string
	Log           *slog.Logger

	probes  probeResults
	crowded atomic.Pointer[replica.CrowdedKey] // The crowded key with the most bytes, or nil
}

// ListImpairments returns what this node cannot do, and what it has found that a peer cannot do.
func (c *SelfCheck) ListImpairments() []api.Impairment {
	out := c.probes.list()
	add := func(node unkai.NodeID, task string, effect api.Effect, reason string) {
		out = append(out, api.Impairment{Node: node.String(), Task: task, Effect: effect, Reason: reason})
	}
	if cert := c.Certs.Status(); cert != nil && cert.IsUnusable {
		add(c.Self, taskCertificate, api.EffectAtRisk, cert.Problem+"; replace the files, which are reloaded automatically")
	}
	if c.Port != nil {
		for _, d := range c.Port.Duplicates() {
			add(d.Node, taskIdentity, api.EffectAtRisk, fmt.Sprintf(
				"two processes use its ID: the one at %s serves, and the one at %s is rejected; "+
					"stop the process that runs on a copy of the data directory", d.Accepted, d.Rejected))
		}
	}
	if c.LoopbackNames != "" && c.countMembers().onOtherHosts > 0 {
		add(c.Self, taskAddress, api.EffectDegraded, c.LoopbackNames)
	}
	if c.CheckRedisAddress != nil {
		if err := c.CheckRedisAddress(); err != nil {
			add(c.Self, taskRedisAddress, api.EffectDegraded, err.Error())
		}
	}
	if key := c.crowded.Load(); key != nil {
		out = append(out, api.Impairment{Node: c.Self.String(), Task: taskSiblings, Effect: api.EffectDegraded, Reason: key.Describe(), Key: key.Key})
	}
	for _, f := range c.Retries.ListPersistent() {
		add(c.Self, f.Task.Name, api.EffectDegraded, f.Describe())
	}
	return out
}

// Run probes the connections and logs each change of the impairments, until ctx ends.
func (c *SelfCheck) Run(ctx context.Context) {
	prober := prober{SelfCheck: c}
	var logged []api.Impairment
	for range wait.Ticks(ctx.Done(), time.Second) {
		// The prober checks the peer key, and that this node could reconnect to a peer (probes.go).
		prober.step(ctx)
		// This list combines ListImpairments with the impairments that the membership finds.
		current := c.Members.StoreFaults()[c.Self].Impairments
		for _, i := range subtractImpairments(current, logged) {
			c.Log.Warn("a node is impaired", "node", i.Node, "task", i.Task, "effect", i.Effect, "reason", i.Reason,
				"hint", "run 'unkai status' to see the effect on fault tolerance; the node recovers automatically once the cause is fixed")
		}
		for _, i := range subtractImpairments(logged, current) {
			c.Log.Info("a node is no longer impaired", "node", i.Node, "task", i.Task)
		}
		logged = current
	}
}

// WatchSiblings looks for crowded keys, which have many or large siblings, until ctx ends. It is separate from
// Run, because it reads from a disk that may hang.
// Siblings are the conflicting versions of an always-writable (eventually consistent) key.
func (c *SelfCheck) WatchSiblings(ctx context.Context, local *replica.Local) {
	for range wait.Ticks(ctx.Done(), time.Second) {
		var largest *replica.CrowdedKey
		if keys := local.CrowdedKeys(); len(keys) > 0 {
			largest = &keys[0]
		}
		c.crowded.Store(largest)
	}
}

// subtractImpairments returns the entries of all whose node and task are not in others.
func subtractImpairments(all, others []api.Impairment) []api.Impairment {
	return slices.DeleteFunc(slices.Clone(all), func(i api.Impairment) bool {
		return slices.ContainsFunc(others, func(o api.Impairment) bool { return o.Node == i.Node && o.Task == i.Task })
	})
}
