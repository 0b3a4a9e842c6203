package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// lookEvery is how often the files are looked at.
const lookEvery = 5 * time.Second

// Store holds the certificates of a process that serves, and takes new ones when the files
// change. Connections that are there stay as they are.
type Store struct {
	settings Settings
	log      *slog.Logger
	current  atomic.Pointer[material]
	problem  atomic.Pointer[string] // why what is in the files is not used
	nodes    atomic.Bool            // the certificate has to do between nodes
	failed   string                 // at the last look
	stop     context.CancelFunc
	watching sync.WaitGroup
}

// Open reads the files, and looks after them until Close. Without a certificate there is no
// Store, and its methods have no effect.
func Open(settings Settings, log *slog.Logger) (*Store, error) {
	if settings.Cert == "" {
		return nil, nil
	}
	m, err := settings.load()
	if err != nil {
		return nil, err
	}
	s := &Store{settings: settings, log: log}
	s.current.Store(m)
	s.problem.Store(new(string))
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.watching.Go(func() { s.watch(ctx) })
	return s, nil
}

// Close ends the looks at the files.
func (s *Store) Close() {
	if s != nil {
		s.stop()
		s.watching.Wait()
	}
}

func (s *Store) watch(ctx context.Context) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.look()
		}
	}
}

// look reloads the files if they have changed and are valid. Files that are being replaced one at a
// time do not match, so only a repeated failure is reported.
func (s *Store) look() {
	sum, err := s.settings.sum()
	if err == nil && sum == s.current.Load().sum {
		s.failed = ""
		s.problem.Store(new(string))
		return
	}
	var next *material
	if err == nil {
		next, err = s.settings.load()
	}
	if err == nil {
		err = s.check(next)
	}
	if err != nil {
		text := err.Error()
		if text == s.failed && text != *s.problem.Load() {
			s.problem.Store(&text)
			s.log.Warn("certificate reload failed; keeping the old certificate", "err", err,
				"hint", "fix the certificate files before the old certificate expires; they are reloaded automatically")
		}
		s.failed = text
		return
	}
	s.failed = ""
	s.problem.Store(new(string))
	s.current.Store(next)
	s.log.Info("reloaded the certificate", "for", SubjectNames(next.cert.Leaf), "until", next.cert.Leaf.NotAfter.Format(time.DateOnly))
}

// check rejects new certificates that are worse than the current ones.
func (s *Store) check(next *material) error {
	if old, now := s.current.Load().cert.Leaf, time.Now(); old.NotAfter.After(now) && !next.cert.Leaf.NotAfter.After(now) {
		return fmt.Errorf("tls-cert: %s %w", s.settings.Cert, expired(next.cert.Leaf))
	}
	if s.nodes.Load() {
		if err := s.named(next); err != nil {
			return err
		}
	}
	return s.checkTrust(s.current.Load(), next)
}

// checkTrust rejects a reload after which other processes would refuse this one.
func (s *Store) checkTrust(old, next *material) error {
	path, leaf := s.settings.Cert, next.cert.Leaf
	if !old.cert.Leaf.NotAfter.After(time.Now()) {
		return nil // the old certificate is refused already
	}
	if leaf.NotBefore.After(time.Now()) {
		return fmt.Errorf("tls-cert: %s is not valid before %s", path, leaf.NotBefore.Format(time.RFC3339))
	}
	if old.roots == nil || old.trusts(old.cert, x509.ExtKeyUsageAny) != nil {
		return nil // the CA file is only for the certificates of others
	}
	if err := next.trusts(next.cert, x509.ExtKeyUsageAny); err != nil {
		return fmt.Errorf("tls-cert: %s, issued by %s, is not trusted by --tls-ca: add its CA to that file on every node first, or add the missing intermediate: %w", path, leaf.Issuer, err)
	}
	if old.trusts(old.cert, x509.ExtKeyUsageServerAuth) == nil && next.trusts(next.cert, x509.ExtKeyUsageServerAuth) != nil {
		return fmt.Errorf("tls-cert: %s lacks serverAuth in its extendedKeyUsage", path)
	}
	if !s.nodes.Load() {
		return nil
	}
	if old.trusts(next.cert, x509.ExtKeyUsageAny) != nil && next.trusts(old.cert, x509.ExtKeyUsageAny) != nil {
		return fmt.Errorf("tls-ca: %s and the certificate both changed to %s, which other nodes may not trust: put both CAs in that file on every node first, or restart the node", s.settings.CA, leaf.Issuer)
	}
	if !old.isNode(leaf) {
		return fmt.Errorf("tls-cert: %s is for %s and shares no DNS name with the old certificate, so other nodes would reject it", path, SubjectNames(leaf))
	}
	return nil
}

// trusts verifies a certificate of this process against the CAs of m.
func (m *material) trusts(cert *tls.Certificate, use x509.ExtKeyUsage) error {
	chain, err := x509.ParseCertificates(slices.Concat(cert.Certificate...))
	if err != nil {
		return err
	}
	return m.verify(tls.ConnectionState{PeerCertificates: chain}, use)
}

// Status is how the certificate is.
type Status struct {
	Name    string // for whom it is
	Expires time.Time
	Problem string // "": none
}

// soon is how long before its end a certificate is a problem.
const soon = 7 * 24 * time.Hour

// Status says how the certificate is; nil: there is none.
func (s *Store) Status() *Status {
	if s == nil {
		return nil
	}
	leaf := s.current.Load().cert.Leaf
	out := &Status{Name: SubjectNames(leaf), Expires: leaf.NotAfter, Problem: *s.problem.Load()}
	switch left := time.Until(leaf.NotAfter); {
	case out.Problem != "":
		out.Problem = "certificate reload failed: " + out.Problem
	case left <= 0:
		out.Problem = "the certificate " + expired(leaf).Error()
	case left < soon:
		out.Problem = "the certificate expires on " + leaf.NotAfter.Format(time.DateOnly)
	}
	return out
}

// SubjectNames is for whom a certificate is.
func SubjectNames(c *x509.Certificate) string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	if len(names) == 0 {
		return c.Subject.String()
	}
	return strings.Join(names, ", ")
}

// ServerConfig is TLS for clients. They may show a certificate, if there is an authority that it can
// come from, and have to if that is demanded.
func (s *Store) ServerConfig(demand bool) *tls.Config {
	base := &tls.Config{
		MinVersion: tls.VersionTLS12,
		// A returning client must present its certificate again, because the CAs can change.
		SessionTicketsDisabled: true,
		// Small records first help browsers, and cost a system call each.
		DynamicRecordSizingDisabled: true,
	}
	base.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now, cfg := s.current.Load(), base.Clone()
		cfg.Certificates, cfg.ClientCAs = []tls.Certificate{*now.cert}, now.roots
		switch {
		case demand:
			cfg.ClientAuth = tls.RequireAndVerifyClientCert
		case now.roots != nil:
			cfg.ClientAuth = tls.VerifyClientCertIfGiven
		}
		return cfg, nil
	}
	return base
}

// PeerConfig is TLS between nodes, in both directions. Nodes know each other by a name that all
// their certificates have, and no client's: their addresses change.
func (s *Store) PeerConfig() (*tls.Config, error) {
	s.nodes.Store(true)
	if err := s.named(s.current.Load()); err != nil {
		return nil, err
	}
	own := func() (*tls.Certificate, error) { return s.current.Load().cert, nil }
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own() },
		ClientAuth:           tls.RequireAnyClientCert,
		InsecureSkipVerify:   true, //nolint:gosec // VerifyConnection does it
		VerifyConnection: func(c tls.ConnectionState) error {
			now := s.current.Load()
			if err := now.verify(c, x509.ExtKeyUsageAny); err != nil {
				return ExplainError(err)
			}
			if theirs := c.PeerCertificates[0]; !now.isNode(theirs) {
				return fmt.Errorf("the remote certificate for %s has no DNS name in common with this node's (%s) and is not a gateway certificate", SubjectNames(theirs), SubjectNames(now.cert.Leaf))
			}
			return nil
		},
	}, nil
}

// ofGateways begins the name by which nodes know gateways; the rest is their own. Clients have
// certificates of the same authority as a rule, and must not be let in: a gateway may run
// operations on all keys.
const ofGateways = "gateway."

// IsGateway reports whether the other side has a gateway's certificate.
func (s *Store) IsGateway(c tls.ConnectionState) bool {
	now := s.current.Load()
	return now.verify(c, x509.ExtKeyUsageAny) == nil && now.shares(c.PeerCertificates[0], func(own string) string {
		return ofGateways + strings.TrimPrefix(own, "*.")
	})
}

// GatewayConfig is how a gateway talks to a node at a host. Its certificate has to be for that, or for
// one of the hosts at which the gateway was told to look for nodes.
func (s *Store) GatewayConfig(known []string) func(host string) *tls.Config {
	return func(host string) *tls.Config {
		now := s.current.Load()
		return &tls.Config{
			MinVersion: tls.VersionTLS13, ServerName: host, DynamicRecordSizingDisabled: true, Certificates: []tls.Certificate{*now.cert},
			InsecureSkipVerify: true, //nolint:gosec // VerifyConnection does it
			VerifyConnection: func(c tls.ConnectionState) error {
				if err := now.verify(c, x509.ExtKeyUsageServerAuth); err != nil {
					return ExplainError(err)
				}
				wrong := c.PeerCertificates[0].VerifyHostname(host)
				if wrong == nil || slices.ContainsFunc(known, func(k string) bool { return c.PeerCertificates[0].VerifyHostname(k) == nil }) {
					return nil
				}
				return ExplainError(wrong)
			},
		}
	}
}

var errNoCertificate = errors.New("the remote side presented no certificate")

// verify checks that the other side's certificate comes from an authority, and is valid.
func (m *material) verify(c tls.ConnectionState, use x509.ExtKeyUsage) error {
	if len(c.PeerCertificates) == 0 {
		return errNoCertificate
	}
	links := x509.NewCertPool()
	for _, link := range c.PeerCertificates[1:] {
		links.AddCert(link)
	}
	_, err := c.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: m.roots, Intermediates: links, KeyUsages: []x509.ExtKeyUsage{use}})
	return err
}

// localhost is in many certificates, so it identifies no node.
const localhost = "localhost"

// named checks that a certificate has a name by which nodes can know each other.
func (s *Store) named(m *material) error {
	if !m.isNode(m.cert.Leaf) {
		return fmt.Errorf("tls-cert: %s is for %s: all node certificates must share a DNS name, other than localhost, that no client certificate has", s.settings.Cert, SubjectNames(m.cert.Leaf))
	}
	return nil
}

// isNode reports whether a certificate shares a name with this process's.
func (m *material) isNode(theirs *x509.Certificate) bool {
	return m.shares(theirs, func(own string) string { return own })
}

// shares reports whether a certificate has a name that is made of one of this process's.
func (m *material) shares(theirs *x509.Certificate, made func(own string) string) bool {
	return slices.ContainsFunc(m.cert.Leaf.DNSNames, func(own string) bool {
		return !strings.EqualFold(own, localhost) &&
			slices.ContainsFunc(theirs.DNSNames, func(name string) bool { return strings.EqualFold(name, made(own)) })
	})
}

// ClientConfig is how a command talks to servers, whose certificates have to be for the host that it
// asks. Without Files.CA the system's authorities count.
func ClientConfig(files Files) (*tls.Config, error) {
	m, err := files.load()
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: m.roots, DynamicRecordSizingDisabled: true}
	if m.cert != nil {
		// Whatever authorities the server names: it says better what is wrong.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return m.cert, nil }
	}
	return cfg, nil
}
