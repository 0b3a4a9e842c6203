package api

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// This file has the findings that a node or gateway derives from its own part of a Status.

var (
	notServing = NewFindingKind(FindingKind{
		Code: "not_serving", Severity: SeverityDegraded, Label: "NOT SERVING", Condition: "not serving",
		Remedy: "check its log if this persists",
	})
	foreignCluster = NewFindingKind(FindingKind{
		Code: "foreign_cluster", Severity: SeverityCritical, Label: "PROBLEM",
		Remedy: "list only the nodes of this cluster in --join",
	})
	clockWrong = NewFindingKind(FindingKind{
		Code:      "clock_wrong",
		Severity:  SeverityDegraded,
		Label:     "PROBLEM",
		Condition: "reporting wrong clocks",
		IsLocal:   true,
		Remedy:    "synchronize the clocks",
	})
	certificateExpiring = NewFindingKind(FindingKind{
		Code: "certificate_expiring", Severity: SeverityWarning,
		Remedy: "renew it; see docs/TLS.md#rotate-certificates",
	})
	ballotsLow = NewFindingKind(FindingKind{
		Code: "ballots_low", Severity: SeverityWarning,
		Remedy: "restore a backup into a new cluster",
	})
	corruptionDetected = NewFindingKind(FindingKind{
		Code: "corruption_detected", Severity: SeverityInfo, Label: "CORRUPT",
		Remedy: "check its disk and its log",
	})
	replicasUnverified = NewFindingKind(FindingKind{
		Code: "replicas_unverified", Severity: SeverityDegraded, Label: "NOT VERIFIED", IsLocal: true,
		Remedy: "run 'unkai repair' for the reason",
	})
	filesKept = NewFindingKind(FindingKind{
		Code: "files_kept", Severity: SeverityWarning, Label: "KEPT FILES",
		Remedy: "read them with 'unkai export --data', and then delete the directory",
	})
)

// maxUnverifiedSeconds is how long anti-entropy repair may fail to find a bucket identical on all replicas.
const maxUnverifiedSeconds = 60

// Process returns the Process of the findings about the reporting node or gateway.
func (s *Status) Process() string {
	if s.Gateway {
		return GatewayProcess(cmp.Or(s.Host, "on this host"), s.Addresses.Listen)
	}
	return NodeProcess(s.Node)
}

// ProcessFindings returns the findings about the reporting process.
func (s *Status) ProcessFindings() []Finding {
	out := s.listServingFindings()
	if s.SplitProblem != "" {
		out = append(out, foreignCluster.withOwnRemedy(s.SplitProblem))
	}
	if s.Clock != nil && s.Clock.Problem != "" {
		out = append(out, clockWrong.withOwnRemedy(s.Clock.Problem))
	}
	switch t := s.TLS; {
	case t == nil || t.Problem == "":
	case !t.IsUnusable:
		out = append(out, certificateExpiring.New("%s", t.Problem))
	case s.Gateway: // A node reports an impairment
		out = append(out, CertificateUnusable.New("%s", t.Problem))
	}
	if s.Rounds != nil && DescribeBallotUsage(s.Rounds.BallotsUsed) != "" {
		out = append(out, ballotsLow.withOwnRemedy(DescribeBallotUsage(s.Rounds.BallotsUsed)))
	}
	if s.Overload != nil {
		out = append(out, Overloaded.New("%s", s.Overload.Describe()))
	}
	out = append(out, s.listStoreFindings()...)
	return Attribute(s.Process(), out)
}

// withOwnRemedy returns the finding for a released text of the form "FACT: REMEDY".
func (k *FindingKind) withOwnRemedy(text string) Finding {
	at := strings.LastIndex(text, ": ")
	if at < 0 {
		return k.New("%s", text)
	}
	return k.New("%s", text[:at]).WithRemedy(text[at+len(": "):])
}

// listServingFindings reports why the process does not serve, unless another finding gives the cause.
func (s *Status) listServingFindings() []Finding {
	hasDownImpairment := len(s.NodeHealth.ImpairedNodes(EffectDown)) > 0
	switch {
	case s.Damage != "":
		return []Finding{storeDamaged.New("%s", s.Damage)}
	case !s.Ready && !hasDownImpairment:
		return []Finding{notServing.New("%s", s.State)}
	case s.RejectReason == "" || s.RejectReason == s.SplitProblem || s.NodeHealth.IsStalled(s.Node):
		return nil
	}
	return []Finding{notServing.New("%s", s.RejectReason)}
}

func (s *Status) listStoreFindings() (out []Finding) {
	if s.Store != nil && s.Store.Full {
		out = append(out, StoreFull.New(storeFullFact))
	}
	if s.Store != nil && s.Store.Corrupt > 0 {
		out = append(out, corruptionDetected.New("corrupt records were detected %d times%s",
			s.Store.Corrupt, s.Repair.describeRestored()))
	}
	isOutage := s.FaultTolerance != nil && s.FaultTolerance.Unavailable > 0 // It explains unverified buckets
	if r := s.Repair; r != nil && r.IsOverdue() && !isOutage {
		age := time.Duration(r.OldestSeconds) * time.Second
		const fact = "bucket %d has not been found identical on all replicas for %v%s"
		out = append(out, replicasUnverified.New(fact, *r.OldestBucket, age, r.DescribeDifferences()))
	}
	for _, path := range s.ReplacedStores {
		f := filesKept.New("a replaced store in %s may hold keys that the cluster lacks", path)
		out = append(out, f.WithRemedy("read them with 'unkai export --data "+path+"', and then delete that directory"))
	}
	return out
}

// IsOverdue reports whether a bucket has gone unverified for too long.
func (r *RepairStatus) IsOverdue() bool {
	return r.OldestBucket != nil && r.OldestSeconds > maxUnverifiedSeconds
}

// DescribeDifferences returns a clause about the last comparison, or "" if no key differed.
func (r *RepairStatus) DescribeDifferences() string {
	if r.Unreconciled == 0 {
		return ""
	}
	return fmt.Sprintf("; %d keys differed in the last comparison", r.Unreconciled)
}

func (r *RepairStatus) describeRestored() string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf("; %d restored from replicas, %d keys remaining", r.Restored, r.CorruptKeys)
}
