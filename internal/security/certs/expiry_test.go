package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"strings"
	"testing"
	"time"
)

// newCA returns a CA that expires after some days. A nil issuer makes it self-signed.
func newCA(t *testing.T, name string, days int, issuer *authority) *authority {
	t.Helper()
	return (&authority{t: t, key: newKey(t)}).reissue(name, days, issuer)
}

// reissue returns a CA with the same key and another certificate.
func (a *authority) reissue(name string, days int, issuer *authority) *authority {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, NotAfter: inDays(days)}
	out := &authority{t: a.t, key: a.key, cert: template}
	if issuer == nil {
		issuer = out
	}
	out.cert = issuer.sign(template, a.key.Public())
	return out
}

func inDays(days int) time.Time { return time.Now().Add(time.Duration(days) * 24 * time.Hour) }

func encodeCAs(all []*authority) (out []byte) {
	for _, a := range all {
		out = append(out, encodePEM("CERTIFICATE", a.cert.Raw)...)
	}
	return out
}

func TestEarliestExpiryOfTheChainCounts(t *testing.T) {
	root, expiredRoot, shortRoot := newCA(t, "root", 900, nil), newCA(t, "expired", -1, nil), newCA(t, "short", 3, nil)
	shortMiddle, expiredMiddle := newCA(t, "middle", 31, root), newCA(t, "middle", -2, root)
	crossSigned := root.reissue("root", -1, expiredRoot)
	for _, test := range []struct {
		name                   string
		issuer                 *authority
		leafDays               int
		intermediates, trusted []*authority
		days                   int
		first, problem         string
	}{
		{"leaf", root, 365, nil, []*authority{root}, 365, "the certificate", ""},
		{"leaf in its last month", root, 29, nil, []*authority{root}, 29, "the certificate", "expires on"},
		{"expired leaf", root, -1, nil, []*authority{root}, -1, "the certificate", "expired on"},
		{"CA", shortRoot, 365, nil, []*authority{shortRoot, root}, 3, "the CA certificate CN=short", "expires on"},
		{"expired CA", expiredRoot, 365, nil, []*authority{root, expiredRoot}, -1, "the CA certificate CN=expired", "expired on"},
		{"intermediate", shortMiddle, 365, []*authority{shortMiddle}, []*authority{root}, 31, "the intermediate certificate CN=middle", ""},
		{"expired intermediate without a CA file", expiredMiddle, 365, []*authority{expiredMiddle}, nil, -2, "the intermediate certificate CN=middle", "expired on"},
		{"an unused CA has expired", root, 365, nil, []*authority{expiredRoot, root}, 365, "the certificate", ""},
		{"renewed CA", expiredRoot, 365, nil, []*authority{expiredRoot, expiredRoot.reissue("expired", 900, nil)}, 365, "the certificate", ""},
		{"an expired cross-signature", root, 365, []*authority{crossSigned}, []*authority{root, expiredRoot}, 365, "the certificate", ""},
		{"the only CA for clients has expired", root, 365, nil, []*authority{expiredRoot}, -1, "the CA certificate CN=expired", "expired on"},
	} {
		t.Run(test.name, func(t *testing.T) {
			key := newKey(t)
			leaf := test.issuer.sign(&x509.Certificate{DNSNames: []string{"node"}, NotAfter: inDays(test.leafDays)}, key.Public())
			chain := append(encodePEM("CERTIFICATE", leaf.Raw), encodeCAs(test.intermediates)...)
			files := Files{Cert: writeFile(t, chain), Key: writeFile(t, encodeKey(t, key))}
			if test.trusted != nil {
				files.CA = writeFile(t, encodeCAs(test.trusted))
			}
			s := openStore(t, Settings{Files: files}, io.Discard).Status()
			if s.Expires.Sub(inDays(test.days)).Abs() > time.Hour || s.FirstToExpire != test.first || s.IsUnusable != (test.days < 0) {
				t.Errorf("got %+v, want %s in %d days", s, test.first, test.days)
			}
			if (s.Problem == "") != (test.problem == "") || test.problem != "" && !strings.HasPrefix(s.Problem, test.first+" "+test.problem) {
				t.Errorf("the problem is %q, want %q", s.Problem, test.problem)
			}
		})
	}
}

func TestReloadRejectsAnExpiredIssuer(t *testing.T) {
	ca := newCA(t, "root", 900, nil)
	s := ca.issueStore(&x509.Certificate{DNSNames: []string{"node"}}, io.Discard)
	s.Close()
	replaceFile(t, s.settings.CA, writeFile(t, encodeCAs([]*authority{ca.reissue("root", -1, nil)})))
	s.reloadNow()
	if got := s.Status(); !got.IsUnusable || !strings.Contains(got.Problem, "reload failed: the CA certificate CN=root expired on") {
		t.Errorf("got %+v", got)
	}
}
