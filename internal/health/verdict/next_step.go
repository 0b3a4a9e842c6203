package verdict

import (
	"regexp"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/health/finding"
)

// advisedKinds are the causes whose next step depends on the [Situation].
var advisedKinds = kinds{
	finding.StoreDamaged, finding.NodeDown, finding.RecordsCorrupt, finding.BucketsLost, finding.DataLoss,
	finding.ReplicasLost, finding.HintsLost, finding.NoQuorum, finding.NoMajority, finding.ChangePending,
}

// chooseStep returns the step that removes the root cause.
func chooseStep(in *Input, cause group) *api.NextStep {
	kind := cause.kind()
	switch {
	case in.Advice != nil && (in.AdviceIsUrgent || slices.Contains(advisedKinds, kind)):
		return in.Advice
	case kind == finding.GatewayLost, kind == finding.GatewayStopped:
		return adviseOnGateways(slices.Compact(cause.listNames(api.SubjectGateway)))
	case kind == finding.NodeSlow && in.Tolerance != nil && 2*len(cause) > in.Tolerance.Nodes:
		return &api.NextStep{Text: "find the cause that the slow nodes share, such as their storage; keep them running"}
	case kind == finding.NodeSlow && !slices.ContainsFunc(in.Findings, finding.RequestsFailing.Matches):
		return newStep(cause[0].Remedy, "if the cause cannot be removed, stop the node and replace it", "")
	}
	return &api.NextStep{Text: cause[0].Remedy}
}

// newStep returns a step that has an alternative. command belongs to fallback, and may be empty.
func newStep(action, fallback, command string) *api.NextStep {
	return &api.NextStep{Text: action + "; " + fallback, Action: action, Fallback: fallback, Command: command}
}

// maxHostsInCommand keeps a command within one line.
const maxHostsInCommand = 3

// plainHost matches the host names that need no quoting in a shell. Gateways report their own names.
var plainHost = regexp.MustCompile(`^\w[\w.-]*$`)

func adviseOnGateways(hosts []string) *api.NextStep {
	command := "unkai gateway remove " + strings.Join(hosts, " ")
	needsQuotes := slices.ContainsFunc(hosts, func(host string) bool { return !plainHost.MatchString(host) })
	if needsQuotes || len(hosts) > maxHostsInCommand {
		command = "unkai gateway remove --all"
	}
	fallback := "if it is no longer needed, remove it"
	if len(hosts) > 1 {
		fallback = "if they are no longer needed, remove them"
	}
	return newStep("start or reconnect the gateway on "+humanize.ShortList(hosts)+"; its log gives the cause",
		fallback, command)
}
