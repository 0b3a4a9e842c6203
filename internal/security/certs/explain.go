package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"
)

// explainedError replaces the text of an error, and still wraps it.
type explainedError struct {
	text string
	error
}

func (e explainedError) Error() string { return e.text }

func (e explainedError) Unwrap() error { return e.error }

func expiredError(c *x509.Certificate) error {
	return fmt.Errorf("expired on %s", c.NotAfter.Format(time.DateOnly))
}

// alerts maps TLS alerts from the remote side to explanations.
var alerts = []struct{ text, explanation string }{
	{"tls: certificate required", "the remote side requires a client certificate: pass --tls-cert and --tls-key"},
	{"tls: unknown certificate authority", "the remote side does not trust the CA of the local certificate"},
	{"tls: expired certificate", "the local certificate or one of its issuers has expired"},
	{"tls: bad certificate", "the remote side rejected the local certificate"},
	{"tls: protocol version not supported", "the remote side uses an incompatible TLS version"},
}

// ExplainError rewords a failed TLS handshake for operators. It returns other errors unchanged.
func ExplainError(err error) error {
	_, isExplained := errors.AsType[explainedError](err)
	unknown, isUnknownCA := errors.AsType[x509.UnknownAuthorityError](err)
	host, isOtherHost := errors.AsType[x509.HostnameError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	_, isPlaintext := errors.AsType[tls.RecordHeaderError](err)
	text := ""
	switch {
	case err == nil, isExplained:
		return err
	case isUnknownCA:
		text = "the remote certificate was issued by a CA that is not in --tls-ca"
		if unknown.Cert != nil {
			text = fmt.Sprintf("the remote certificate for %s was issued by %s, which is not in --tls-ca",
				SubjectNames(unknown.Cert), unknown.Cert.Issuer)
		}
	case isOtherHost && hasOnlyCommonName(host.Certificate):
		text = fmt.Sprintf("the remote certificate for %s has no subjectAltName, which must include %s",
			host.Certificate.Subject, host.Host)
	case isOtherHost:
		text = fmt.Sprintf("the remote certificate is for %s, not for %s", SubjectNames(host.Certificate), host.Host)
	case isInvalid && invalid.Reason == x509.Expired:
		subject := "the remote certificate"
		if invalid.Cert.IsCA {
			subject = fmt.Sprintf("the certificate of the CA %s", invalid.Cert.Subject)
		}
		text = subject + " " + expiredError(invalid.Cert).Error()
		if time.Now().Before(invalid.Cert.NotBefore) {
			text = fmt.Sprintf("%s is not valid before %s: check the clock",
				subject, invalid.Cert.NotBefore.Format(time.DateOnly))
		}
	case isInvalid && invalid.Reason == x509.IncompatibleUsage:
		text = "the remote certificate does not allow this use: check its extendedKeyUsage"
	case isPlaintext:
		text = "the remote side does not use TLS"
	default:
		for _, a := range alerts {
			if strings.Contains(err.Error(), a.text) {
				text = a.explanation
			}
		}
	}
	if text == "" {
		return err
	}
	return explainedError{text, err}
}
