package verdict

import (
	"fmt"
	"time"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// This file has the findings that a node or gateway derives from its own part of a status.

// maxUnverifiedSeconds is how long anti-entropy repair may fail to find a bucket identical on all replicas.
const maxUnverifiedSeconds = 60

// ListProcessFindings returns the findings about the reporting process, and about the clocks that it compares.
func ListProcessFindings(s *api.Status) []api.Finding {
	out := listServingFindings(s)
	if s.Split != nil {
		out = append(out, *s.Split)
	}
	if s.Clock != nil {
		out = append(out, s.Clock.Findings...)
	}
	out = append(out, listCertificateFindings(s)...)
	if s.Rounds != nil {
		out = append(out, listBallotFindings(s.Rounds.BallotsUsed)...)
	}
	if s.Overload != nil {
		out = append(out, finding.Overloaded.New("%s", s.Overload.Describe()))
	}
	out = append(out, listStoreFindings(s)...)
	return finding.Attribute(s.Subject(), out)
}

// listServingFindings reports why the process does not serve, unless another finding gives the cause. RejectReason is
// why a process that is ready sends new clients elsewhere. A split and a stall also set it, but have their own
// findings.
func listServingFindings(s *api.Status) []api.Finding {
	hasDownImpairment := len(s.NodeHealth.ImpairedNodes(api.EffectDown)) > 0
	switch {
	case s.Damage != "":
		return []api.Finding{finding.StoreDamaged.New("%s", s.Damage)}
	case !s.Ready && !hasDownImpairment:
		return []api.Finding{finding.NotServing.New("%s", s.State)}
	case s.RejectReason == "" || s.Split != nil || s.NodeHealth.IsStalled(s.Node):
		return nil
	}
	return []api.Finding{finding.NotServing.New("%s", s.RejectReason)}
}

func listCertificateFindings(s *api.Status) []api.Finding {
	switch t := s.TLS; {
	case t == nil || t.Problem == "":
		return nil
	case !t.IsUnusable:
		return []api.Finding{finding.CertificateExpiring.New("%s", t.Problem)}
	}
	f := finding.CertificateUnusable.New("%s", s.TLS.Problem)
	if s.TLS.ExcludesClients { // The server cannot count the clients that reject its certificate
		f.Severity = api.SeverityCritical
	}
	return []api.Finding{f}
}

func listStoreFindings(s *api.Status) (out []api.Finding) {
	if s.Store != nil && s.Store.Full {
		out = append(out, finding.StoreFull.New(storeFullFact))
	}
	if s.Store != nil && s.Store.Corrupt > 0 {
		out = append(out, finding.CorruptionDetected.New("corrupt records were detected %d times%s",
			s.Store.Corrupt, describeRestored(s.Repair)))
	}
	if r := s.Repair; r != nil && r.OldestBucket != nil && r.OldestSeconds > maxUnverifiedSeconds {
		age := time.Duration(r.OldestSeconds) * time.Second
		const fact = "bucket %d has not been found identical on all replicas for %v%s"
		out = append(out, finding.ReplicasUnverified.New(fact, *r.OldestBucket, age, r.DescribeDifferences()))
	}
	for _, path := range s.ReplacedStores {
		f := finding.FilesKept.New("a replaced store in %s may hold keys that the cluster lacks", path)
		out = append(out, f.WithRemedy("read them with 'unkai export --data "+path+"', and then delete that directory"))
	}
	return out
}

func describeRestored(r *api.RepairStatus) string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf("; %d restored from replicas, %d keys remaining", r.Restored, r.CorruptKeys)
}
