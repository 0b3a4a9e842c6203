package node

import (
	"fmt"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/datapath/eventual"
	"unkai/internal/health/finding"
)

func checkHints(backlog eventual.HintBacklog) (findings []api.Finding) {
	if backlog.IsFull {
		findings = append(findings, finding.HintStoreFull.New(
			"its hint store is full, so it rejects writes to always-writable keys whose replicas it cannot reach"))
	}
	if backlog.IsLasting {
		findings = append(findings, finding.Handoff.New("%s", describeHandoff(backlog)))
	}
	return findings
}

func describeHandoff(backlog eventual.HintBacklog) string {
	text := fmt.Sprintf("it holds up to %s that other nodes lack", humanize.Plural(backlog.Records, "write"))
	if backlog.PerSecond < 1 {
		return text + "; it is waiting for their replicas"
	}
	left := time.Duration(1+float64(backlog.Records)/backlog.PerSecond) * time.Second
	return fmt.Sprintf("%s; it delivers %.0f per second, and needs about %v", text, backlog.PerSecond, left)
}
