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

	"unkai/internal/api"
	"unkai/internal/base/setting"
)

// pollInterval is the time between two checks of the files for changes.
const pollInterval = 5 * time.Second

// Store holds a server's certificates and reloads them when the files change. A reload does not
// affect open connections.
type Store struct {
	settings     Settings
	log          *slog.Logger
	firstLeaf    *x509.Certificate // The certificate with which the process has started
	current      atomic.Pointer[bundle]
	problem      atomic.Pointer[string] // Why the current files were rejected, or ""
	usedForPeers atomic.Bool            // The certificate must also be valid between nodes
	lastError    string                 // Of the previous poll
	stop         context.CancelFunc
	wg           sync.WaitGroup
}

// Open loads the files and polls them for changes until Close. It returns a nil Store if no
// certificate is configured. Close, Status, HasCA and WrapListener accept a nil Store.
func Open(settings Settings, log *slog.Logger) (*Store, error) {
	if settings.Cert == "" {
		return nil, nil
	}
	b, err := settings.load()
	if err != nil {
		return nil, err
	}
	s := &Store{settings: settings, log: log, firstLeaf: b.cert.Leaf}
	s.current.Store(b)
	s.problem.Store(new(string))
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.wg.Go(func() { s.pollFiles(ctx) })
	return s, nil
}

// Close stops polling the files.
func (s *Store) Close() {
	if s != nil {
		s.stop()
		s.wg.Wait()
	}
}

func (s *Store) pollFiles(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s.reloadIfChanged()
		case <-s.settings.Reload:
			s.reloadNow()
		}
	}
}

// reloadIfChanged reloads the files if they have changed and are valid. Files that are being
// replaced one at a time do not match, so an error is reported only if the previous poll had the same one, and then
// only once.
func (s *Store) reloadIfChanged() {
	previous := s.lastError
	if _, err := s.reload(); err != nil && s.lastError == previous && previous != *s.problem.Load() {
		s.reportFailure(err)
	}
}

// reloadNow reloads the files at an operator's request, and always logs the result.
func (s *Store) reloadNow() {
	if changed, err := s.reload(); err != nil {
		s.reportFailure(err)
	} else if !changed {
		s.log.Info("the certificate files are unchanged")
	}
}

func (s *Store) reportFailure(err error) {
	text := err.Error()
	s.problem.Store(&text)
	s.log.Warn("certificate reload failed; keeping the old certificate", "err", err,
		"hint", "fix the certificate files before the old certificate expires; they are reloaded automatically")
}

// reload replaces the current certificates if the files have changed and are valid.
func (s *Store) reload() (changed bool, err error) {
	digest, err := s.settings.computeDigest()
	var next *bundle
	if err == nil && digest != s.current.Load().digest {
		if next, err = s.settings.load(); err == nil {
			err = s.validateReload(next)
		}
	}
	if err != nil {
		s.lastError = err.Error()
		return false, err
	}
	s.lastError = ""
	s.problem.Store(new(string))
	if next == nil {
		return false, nil
	}
	s.current.Store(next)
	s.log.Info("reloaded the certificate",
		"for", SubjectNames(next.cert.Leaf), "until", next.firstToExpire.NotAfter.Format(time.DateOnly))
	return true, nil
}

// validateReload rejects new certificates that are worse than the current ones.
func (s *Store) validateReload(next *bundle) error {
	if next.hasExpired() && !s.current.Load().hasExpired() {
		if next.firstToExpire.Equal(next.cert.Leaf) {
			return setting.Errorf("tls-cert", "%s %w", s.settings.Cert, expiredError(next.cert.Leaf))
		}
		return fmt.Errorf("%s %w", next.describeFirstToExpire(), expiredError(next.firstToExpire))
	}
	if s.usedForPeers.Load() {
		if err := s.checkNodeName(next); err != nil {
			return err
		}
	}
	return s.checkTrust(s.current.Load(), next)
}

// checkTrust rejects a reload after which other processes would refuse this one.
func (s *Store) checkTrust(old, next *bundle) error {
	path, leaf := s.settings.Cert, next.cert.Leaf
	if old.hasExpired() {
		return nil // the old certificate is refused already
	}
	if leaf.NotBefore.After(time.Now()) {
		return setting.Errorf("tls-cert", "%s is not valid before %s", path, leaf.NotBefore.Format(time.RFC3339))
	}
	if old.roots == nil || old.verifyChain(old.chain, x509.ExtKeyUsageAny) != nil {
		return nil // the CA file is only for the certificates of others
	}
	if err := next.verifyChain(next.chain, x509.ExtKeyUsageAny); err != nil {
		return setting.Errorf("tls-cert", "%s, issued by %s, is not trusted by --tls-ca: add its CA to that file on every node first, or add the missing intermediate: %w",
			path, leaf.Issuer, err)
	}
	if old.verifyChain(old.chain, x509.ExtKeyUsageServerAuth) == nil &&
		next.verifyChain(next.chain, x509.ExtKeyUsageServerAuth) != nil {
		return setting.Errorf("tls-cert", "%s lacks serverAuth in its extendedKeyUsage", path)
	}
	if !s.usedForPeers.Load() {
		return nil
	}
	// Other nodes may still have the old files. If neither the old CAs accept the new certificate nor the new CAs the
	// old one, the operator has skipped the step in which every node trusts both CAs.
	if old.verifyChain(next.chain, x509.ExtKeyUsageAny) != nil &&
		next.verifyChain(old.chain, x509.ExtKeyUsageAny) != nil {
		return setting.Errorf("tls-ca", "%s and the certificate both changed to the CA %s, which other nodes may not "+
			"trust yet; that file must list the old CA and the new CA on every node", s.settings.CA, leaf.Issuer)
	}
	if !old.isNode(leaf) {
		return setting.Errorf("tls-cert",
			"%s is for %s and shares no DNS name with the old certificate, so other nodes would reject it",
			path, SubjectNames(leaf))
	}
	return nil
}

// expiryWarningPeriod is how long before a certificate expires Status reports that as a problem.
// A month outlasts an operator's vacation.
const expiryWarningPeriod = 30 * 24 * time.Hour

// Status describes the current certificate. It returns nil for a nil Store. ExcludesClients means that the certificate
// has expired and the client port accepts no plaintext. It disregards Settings.RequiresTLS, because the Store does not
// know which hosts can reach that port.
func (s *Store) Status() *api.TLSStatus {
	if s == nil {
		return nil
	}
	current, reloadProblem := s.current.Load(), *s.problem.Load()
	out := &api.TLSStatus{
		Certificate:   SubjectNames(current.cert.Leaf),
		Expires:       current.firstToExpire.NotAfter.UTC().Truncate(time.Second),
		FirstToExpire: current.describeFirstToExpire(),
		IsUnusable:    current.hasExpired() || reloadProblem != "",
	}
	out.HasExpired = current.hasExpired()
	out.ExcludesClients = out.HasExpired && s.AllClientsNeedTLS()
	var problems []string
	switch {
	case current.hasExpired():
		problems = append(problems, out.FirstToExpire+" "+expiredError(current.firstToExpire).Error())
	case time.Until(out.Expires) < expiryWarningPeriod:
		problems = append(problems, out.FirstToExpire+" expires on "+out.Expires.Format(time.DateOnly))
	}
	if reloadProblem != "" {
		problems = append(problems, "certificate reload failed: "+reloadProblem)
	}
	out.Problem = strings.Join(problems, "; ")
	return out
}

// AllClientsNeedTLS reports whether the client port accepts no plaintext. s may be nil.
func (s *Store) AllClientsNeedTLS() bool { return s != nil && !s.settings.AllowsPlaintext(PortClients) }

// SubjectNames returns a certificate's DNS names and IP addresses, or its subject if it has
// neither.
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

// ServerConfig returns the TLS configuration for client ports. If a CA is configured, clients may
// present a certificate; with requireClientCert they must.
func (s *Store) ServerConfig(requireClientCert bool) *tls.Config {
	base := &tls.Config{
		MinVersion: tls.VersionTLS12,
		// A returning client must present its certificate again, because the CAs can change.
		SessionTicketsDisabled: true,
		// Small initial records help only browsers, and each costs a system call.
		DynamicRecordSizingDisabled: true,
	}
	base.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		current, cfg := s.current.Load(), base.Clone()
		cfg.Certificates, cfg.ClientCAs = []tls.Certificate{*current.cert}, current.roots
		switch {
		case requireClientCert:
			cfg.ClientAuth = tls.RequireAndVerifyClientCert
		case current.roots != nil:
			cfg.ClientAuth = tls.VerifyClientCertIfGiven
		}
		return cfg, nil
	}
	return base
}

// PeerConfig returns the mutual TLS configuration between nodes, for dialing and accepting. Node
// addresses change, so nodes identify each other by a DNS name that all node certificates share and
// no client certificate has.
//
// The configuration has no rule for gateways. peer.Transport accepts them by trying IsGateway before VerifyConnection.
func (s *Store) PeerConfig() (*tls.Config, error) {
	s.usedForPeers.Store(true)
	if err := s.checkNodeName(s.current.Load()); err != nil {
		return nil, err
	}
	currentCert := func() (*tls.Certificate, error) { return s.current.Load().cert, nil }
	return &tls.Config{
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return currentCert() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return currentCert() },
		ClientAuth:           tls.RequireAnyClientCert,
		InsecureSkipVerify:   true, //nolint:gosec // VerifyConnection does it
		VerifyConnection: func(c tls.ConnectionState) error {
			current := s.current.Load()
			if err := current.verifyChain(c.PeerCertificates, x509.ExtKeyUsageAny); err != nil {
				return ExplainError(err)
			}
			if remote := c.PeerCertificates[0]; !current.isNode(remote) {
				return fmt.Errorf("the remote certificate for %s has no DNS name in common with this node's (%s) and is not a gateway certificate",
					SubjectNames(remote), SubjectNames(current.cert.Leaf))
			}
			return nil
		},
	}, nil
}

// gatewayNamePrefix followed by a node's DNS name identifies a gateway certificate. The CA alone is not enough: it
// usually issues client certificates too, and a gateway may access all keys.
const gatewayNamePrefix = "gateway."

// IsGateway reports whether the other side has a gateway's certificate.
func (s *Store) IsGateway(c tls.ConnectionState) bool {
	current := s.current.Load()
	isTrusted := current.verifyChain(c.PeerCertificates, x509.ExtKeyUsageAny) == nil
	return isTrusted && current.sharesName(c.PeerCertificates[0], func(own string) string {
		return gatewayNamePrefix + strings.TrimPrefix(own, "*.")
	})
}

// GatewayConfig returns a function that builds a gateway's TLS configuration for a node's host. The
// node's certificate must be valid for that host or for one of joinHosts.
func (s *Store) GatewayConfig(joinHosts []string) func(host string) *tls.Config {
	return func(host string) *tls.Config {
		current := s.current.Load()
		return &tls.Config{
			MinVersion:                  tls.VersionTLS13,
			ServerName:                  host,
			DynamicRecordSizingDisabled: true,
			Certificates:                []tls.Certificate{*current.cert},
			InsecureSkipVerify:          true, //nolint:gosec // VerifyConnection does it
			VerifyConnection: func(c tls.ConnectionState) error {
				if err := current.verifyChain(c.PeerCertificates, x509.ExtKeyUsageServerAuth); err != nil {
					return ExplainError(err)
				}
				hostErr := c.PeerCertificates[0].VerifyHostname(host)
				isValidFor := func(k string) bool { return c.PeerCertificates[0].VerifyHostname(k) == nil }
				if hostErr == nil || slices.ContainsFunc(joinHosts, isValidFor) {
					return nil
				}
				return ExplainError(hostErr)
			},
		}
	}
}

var errNoCertificate = errors.New("the remote side presented no certificate")

// verifyChain checks that the first certificate is valid and chains to a trusted CA.
func (b *bundle) verifyChain(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return errNoCertificate
	}
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots:         b.roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{use},
	})
	return err
}

// localhost is in many certificates, so it identifies no node.
const localhost = "localhost"

// checkNodeName checks that the certificate has a DNS name that can identify nodes.
func (s *Store) checkNodeName(b *bundle) error {
	if !b.isNode(b.cert.Leaf) {
		return setting.Errorf("tls-cert", "%s is for %s: all node certificates must share a DNS name, other than localhost, that no client certificate has",
			s.settings.Cert, SubjectNames(b.cert.Leaf))
	}
	return nil
}

// isNode reports whether a certificate shares a name with this process's.
func (b *bundle) isNode(remote *x509.Certificate) bool {
	return b.sharesName(remote, func(own string) string { return own })
}

// NodeName is the DNS name that the nodes of 'unkai init' share.
const NodeName = "unkai-node"

// sharesName reports whether remote has a DNS name that deriveName produces from one of this
// process's names. It ignores localhost. If the process has NodeName, it ignores all other names,
// because a client can have the name of a node's host.
func (b *bundle) sharesName(remote *x509.Certificate, deriveName func(own string) string) bool {
	names := b.cert.Leaf.DNSNames
	if slices.Contains(names, NodeName) {
		names = []string{NodeName}
	}
	return slices.ContainsFunc(names, func(own string) bool {
		return !strings.EqualFold(own, localhost) &&
			slices.ContainsFunc(remote.DNSNames, func(name string) bool { return strings.EqualFold(name, deriveName(own)) })
	})
}

// ClientConfig returns the TLS configuration for CLI commands. A server's certificate must match
// the dialed host. Without Files.CA, the system's root CAs are used.
func ClientConfig(files Files) (*tls.Config, error) {
	b, err := files.load()
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: b.roots, DynamicRecordSizingDisabled: true}
	if b.cert != nil {
		// Send the certificate even if the server asks for other CAs, which gives a clearer error.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return b.cert, nil }
	}
	return cfg, nil
}
