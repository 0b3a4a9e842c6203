package certs

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

// A certificate stops working when it or any issuer in its chain expires. This file finds the one that expires
// first, so that Store.Status can warn of it and a reload can reject it.

// findFirstToExpire returns the certificate whose expiry ends the validity of own, which is a leaf and
// its intermediates. A verifier needs only one valid chain, so the chain that lasts longest counts.
//
// x509.Certificate.Verify cannot do this, because it finds no chain once a certificate has expired.
func findFirstToExpire(own, authorities []*x509.Certificate) *x509.Certificate {
	leaf := own[0]
	first := followIssuers(leaf, slices.Concat(authorities, own[1:]), authorities).firstToExpire
	if len(authorities) == 0 {
		return first
	}
	// Even if no configured CA has issued the leaf, the process needs one to verify the certificates of others. It
	// accepts none of those once its last CA has expired.
	return earlier(first, slices.MaxFunc(authorities, compareExpiry))
}

// chain describes a path from a certificate through its issuers.
type chain struct {
	firstToExpire *x509.Certificate
	isTrusted     bool // It ends at a configured CA
}

func (c chain) isBetterThan(other chain) bool {
	if c.isTrusted != other.isTrusted {
		return c.isTrusted
	}
	return compareExpiry(c.firstToExpire, other.firstToExpire) > 0
}

// followIssuers returns the best chain from cert through the candidates.
func followIssuers(cert *x509.Certificate, candidates, authorities []*x509.Certificate) chain {
	best := chain{cert, slices.ContainsFunc(authorities, cert.Equal)}
	if best.isTrusted {
		return best
	}
	remaining := slices.DeleteFunc(slices.Clone(candidates), cert.Equal) // Cross-signed CAs can form a cycle
	hasIssuer := false
	for _, issuer := range remaining {
		if !bytes.Equal(issuer.RawSubject, cert.RawIssuer) || cert.CheckSignatureFrom(issuer) != nil {
			continue
		}
		next := followIssuers(issuer, remaining, authorities)
		next.firstToExpire = earlier(cert, next.firstToExpire)
		if !hasIssuer || next.isBetterThan(best) {
			best = next
		}
		hasIssuer = true
	}
	return best
}

func compareExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// earlier returns the certificate that expires first, or a if they expire together.
func earlier(a, b *x509.Certificate) *x509.Certificate {
	if compareExpiry(b, a) < 0 {
		return b
	}
	return a
}

func (b *bundle) hasExpired() bool { return !b.firstToExpire.NotAfter.After(time.Now()) }

// describeFirstToExpire names that certificate as the subject of a sentence.
func (b *bundle) describeFirstToExpire() string {
	switch c := b.firstToExpire; {
	case c.Equal(b.cert.Leaf):
		return "the certificate"
	case slices.ContainsFunc(b.authorities, c.Equal):
		return fmt.Sprintf("the CA certificate %s", c.Subject)
	default:
		return fmt.Sprintf("the intermediate certificate %s", c.Subject)
	}
}
