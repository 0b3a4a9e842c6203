package status

import (
	"testing"

	"unkai/internal/api"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
)

func TestMisplacedCertificateIsCriticalOnlyIfClientsNeedIt(t *testing.T) {
	impaired := []api.Impairment{finding.CertificateMisplaced.NewImpairment("a", api.EffectAtRisk, "it is for b")}
	for clientsNeedTLS, want := range map[bool]api.Health{false: api.HealthDegraded, true: api.HealthCritical} {
		findings := verdict.ListNodeHealth(&api.NodeHealth{Impaired: impaired})
		findings = append(findings, listRejectedCertificates(impaired, clientsNeedTLS)...)
		if v := verdict.New(verdict.Input{Findings: findings}); v.Health != want || len(v.Findings) != 1 {
			t.Errorf("got %+v, want %s", v, want)
		}
	}
}
