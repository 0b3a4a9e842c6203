package node

import (
	"slices"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
	"unkai/internal/process/stats"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/failures"
)

// listFindings returns what a serving node's components report about it. Every status includes the result, also that of
// another node. The checks must be quick, and must not wait for the disk or the network.
func (n *instance) listFindings() []api.Finding {
	p := n.keys.components.Load()
	return slices.Concat(
		p.Frontend.ListFindings(),
		p.checkFullNamespaces(),
		n.keys.inProcess.listFindings(),
		n.checkIgnoredSettings(),
		n.servers.checkRefusedNode(),
		n.servers.checkPeerPort(),
		n.members.CheckReleases(),
		n.data.checkMount(),
		checkHints(p.Eventual.HintBacklog()),
		stats.CheckLookups(n.port),
	)
}

func (p *components) checkFullNamespaces() (out []api.Finding) {
	for _, prefix := range p.Limiter.ListFullNamespaces() {
		out = append(out, frontend.NewFullFinding(prefix))
	}
	return out
}

// inProcessCalls meters the operations of a program that embeds the node. They bypass the frontend.
type inProcessCalls struct {
	total      atomic.Int64
	failures   failures.Meter
	namespaces frontend.NamespaceMeters
}

func (c *inProcessCalls) listFindings() []api.Finding {
	out := c.namespaces.ListFindings()
	if summary := c.failures.Summarize(c.total.Load); summary != nil {
		out = append(out, frontend.NewFailureFinding(finding.RequestsFailing, "in-process operations", summary))
	}
	return out
}

// doInProcess is Do for a program that embeds the node.
func (k *keyService) doInProcess(b *kv.Batch) {
	first := len(b.Results)
	k.Do(b)
	k.inProcess.total.Add(int64(len(b.Results) - first))
	for i := first; i < len(b.Results); i++ {
		if err := b.Results[i].Err; err != nil && !frontend.IsClientMistake(err) {
			k.meterInProcessFailure(b.Ops[i].Key, err)
		}
	}
}

func (k *keyService) meterInProcessFailure(key []byte, err error) {
	c := &k.inProcess
	if frontend.IsNamespaceLimit(err) {
		if ns := k.cluster.members.View().Namespace(key); c.namespaces.Record(ns, err, c.total.Load) {
			return
		}
	}
	c.failures.Record(err, c.total.Load)
}

// describeLoad returns the flags that health reports spread to all nodes. The components must be open.
func (k *keyService) describeLoad() slowness.Load {
	p := k.components.Load()
	isFailing := k.inProcess.failures.IsFailing() || p.Frontend.IsFailing()
	isFull := k.inProcess.namespaces.HasFullNamespace() || p.Frontend.HasFullNamespace()
	isFull = isFull || p.Limiter.ListFullNamespaces() != nil
	return slowness.Load{Overloaded: p.Gate.IsOverloaded(), Failing: isFailing, NamespaceFull: isFull}
}
