package status

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
	"unkai/internal/process/stats"
	"unkai/internal/security/certs"
	"unkai/internal/telemetry/retries"
)

// SelfCheck finds the impairments that the membership does not see itself. Heartbeats carry impairments to the
// other nodes. Set the exported fields before the network starts.
type SelfCheck struct {
	Self    kv.NodeID
	Members *membership.Membership
	Port    *peer.Transport // nil on a simulated network
	Certs   *certs.Store    // nil without TLS
	Retries *retries.Tracker
	// CheckPeerKey returns an error if a restart could not load the peer key.
	CheckPeerKey func() error
	// CheckFiles returns an error if a restart would not find the node's data. It may wait for the disk.
	CheckFiles func() error
	// CheckStart runs the checks of a start on the settings as they are now.
	CheckStart func(context.Context) error
	Address    func() string // The address for other nodes
	// CheckRedisAddress returns an error if Sentinel clients cannot reach this node. It is nil without a Sentinel port.
	CheckRedisAddress func() error
	// LoopbackNames describes the listen addresses whose host names resolve to loopback addresses.
	LoopbackNames string
	Log           *slog.Logger

	probes  probeResults
	crowded atomic.Pointer[replica.CrowdedKey] // The largest key with many or large siblings, or nil
	// filesError is the last error of CheckFiles, or nil.
	filesError atomic.Pointer[error]
}

// ListFindings returns what this node cannot do, and what it has found that a peer cannot do. The findings about this
// node have no subject yet.
func (c *SelfCheck) ListFindings() []api.Finding {
	out := c.probes.list()
	if err := c.filesError.Load(); err != nil {
		out = append(out, finding.FilesMissing.New("a restart would lose its data: %v", *err))
	}
	if cert := c.Certs.Status(); cert != nil && cert.IsUnusable {
		out = append(out, finding.CertificateUnusable.New("%s", cert.Problem))
	}
	if c.Port != nil {
		for _, d := range c.Port.Duplicates() {
			const fact = "two processes use its ID: the one at %s serves, and the one at %s is rejected"
			node := api.NodeSubject(d.Node.String())
			out = append(out, finding.DuplicateNode.About(node, fact, d.Accepted, d.Rejected))
		}
	}
	if c.LoopbackNames != "" && c.countMembers().onOtherHosts > 0 {
		out = append(out, finding.LoopbackAddress.New("%s", c.LoopbackNames))
	}
	if c.CheckRedisAddress != nil {
		if err := c.CheckRedisAddress(); err != nil {
			out = append(out, finding.RedisAddressUnreachable.New("%v", err))
		}
	}
	if key := c.crowded.Load(); key != nil {
		f := finding.TooManySiblings.New("%s", key.Describe())
		f.Key = key.Key
		out = append(out, f)
	}
	return append(out, stats.CheckRetries(c.Retries)...)
}

// startLookupTimeout leaves a restart check time to respond. A lookup that takes longer passes, because a slow name
// server only delays a start.
const startLookupTimeout = 250 * time.Millisecond

// checkStart returns an error if this node could not start again. Unlike ListFindings, it reads the files now. It
// compares them with what the running node uses, and with isThorough it also runs the checks of a start.
func (c *SelfCheck) checkStart(isThorough bool) error {
	if err := c.CheckFiles(); err != nil {
		return err
	}
	host, others := c.listHosts()
	// The check rejects a certificate that names one of the other hosts instead of host. If this node advertises
	// another node's address, its certificate need not name that host, so skip the comparison.
	if c.probes.hasWrongAddress.Load() {
		others = nil
	}
	if err := cmp.Or(c.Certs.CheckFiles(host, others), c.CheckPeerKey()); err != nil || !isThorough {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startLookupTimeout)
	defer cancel()
	return c.CheckStart(ctx)
}

// Run probes the connections and logs each change of the impairments, until ctx ends.
func (c *SelfCheck) Run(ctx context.Context) {
	prober := prober{SelfCheck: c}
	var logged []api.Finding
	for range wait.Ticks(ctx.Done(), time.Second) {
		// The prober checks the peer key, and that this node could reconnect to a peer (probes.go).
		prober.step(ctx)
		// This list combines ListFindings with those of the membership.
		current := c.Members.StoreFaults()[c.Self].Findings
		for _, f := range api.SubtractFindings(current, logged) {
			c.Log.Warn("a node is impaired",
				"node", f.Subject.ID, "task", f.Task, "effect", f.Effect, "reason", f.Text(),
				"hint", "run 'unkai status' to see the effect on fault tolerance; the node recovers automatically once the cause is fixed")
		}
		for _, f := range api.SubtractFindings(logged, current) {
			c.Log.Info("a node is no longer impaired", "node", f.Subject.ID, "task", f.Task)
		}
		logged = current
	}
}

// WatchDisk looks for missing files, and for keys with many or large siblings, until ctx ends. It is separate from
// Run, because the disk may hang.
func (c *SelfCheck) WatchDisk(ctx context.Context, local *replica.Local) {
	for range wait.Ticks(ctx.Done(), time.Second) {
		if err := c.CheckFiles(); err != nil {
			c.filesError.Store(&err)
		} else {
			c.filesError.Store(nil)
		}
		var largest *replica.CrowdedKey
		if keys := local.CrowdedKeys(); len(keys) > 0 {
			largest = &keys[0]
		}
		c.crowded.Store(largest)
	}
}
