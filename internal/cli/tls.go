package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/certs"
)

// addServerTLSFlags adds the TLS flags of a server that has these ports.
func addServerTLSFlags(cmd *cobra.Command, s *certs.Settings, ports ...string) {
	f := cmd.Flags()
	f.StringVar(&s.Cert, "tls-cert", "", "PEM certificate file; enables TLS on the client and\nHTTP ports, and is reloaded when it changes")
	f.StringVar(&s.Key, "tls-key", "", "PEM private key file, if not in --tls-cert")
	f.StringVar(&s.CA, "tls-ca", "", "PEM file with the CA that issues the certificates\nof nodes, gateways and clients")
	f.BoolVar(&s.RequireClientCert, "tls-client-cert", false, "require a client certificate (mutual TLS)")
	f.StringSliceVar(&s.PlaintextPorts, "tls-optional", s.PlaintextPorts, "ports that also accept connections without TLS:\n"+strings.Join(ports, ", "))
}

// askTLS adds the client TLS flags to every command that connects to a node or gateway. The
// command's context carries their values.
func askTLS(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		askTLS(c)
	}
	f := cmd.Flags()
	asks := func(name string) bool { return f.Lookup(name) != nil }
	if asks("tls-ca") || !asks("http") && !asks("endpoint") {
		return
	}
	files := new(certs.Files)
	f.StringVar(&files.CA, "tls-ca", "", "PEM file with the server's CA; enables TLS")
	f.StringVar(&files.Cert, "tls-cert", "", "PEM client certificate file, for mutual TLS")
	f.StringVar(&files.Key, "tls-key", "", "PEM private key file for --tls-cert")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		cmd.SetContext(context.WithValue(cmd.Context(), tlsFiles{}, files))
	}
}

// tlsFiles is the key of a context's *certs.Files.
type tlsFiles struct{}

// tlsConfig returns the TLS configuration, or nil for plain connections. With always, as for an
// https:// address, it uses the system's CAs if there is no --tls-ca.
func clientTLS(ctx context.Context, always bool) (*tls.Config, error) {
	files, _ := ctx.Value(tlsFiles{}).(*certs.Files)
	if files == nil {
		files = new(certs.Files)
	}
	if *files == (certs.Files{}) && !always {
		return nil, nil
	}
	cfg, err := certs.ClientConfig(*files)
	if err != nil {
		return nil, usageError{err}
	}
	return cfg, nil
}

// explainTLSError explains a failed TLS handshake with a node. It returns nil for other errors.
func explainTLSError(address string, err error) error {
	if errors.Is(err, http.ErrSchemeMismatch) {
		return fmt.Errorf("the node at %s does not use TLS on that port: omit --tls-ca and https://", address)
	}
	if reason := certs.ExplainError(err); reason != err { //nolint:errorlint // Tests identity, not wrapping
		return fmt.Errorf("TLS handshake with %s failed: %w", address, reason)
	}
	return nil
}

// suggestTLS suggests TLS if the server closed a plain connection.
func suggestTLS(err error, tlsConfig *tls.Config) error {
	if err == nil || tlsConfig != nil || !strings.Contains(err.Error(), "EOF") && !strings.Contains(err.Error(), "reset") {
		return err
	}
	return fmt.Errorf("%w; if that port uses TLS, pass its CA with --tls-ca FILE", err)
}

// connectCommand returns a shell command that connects to a server with these settings, and the flag that
// unkai commands need for it.
func connectCommand(s *certs.Settings, host, port string) (connect, flag string) {
	ca := s.CA
	if ca == "" {
		ca = "FILE"
	}
	connect = "curl -s telnet://" + net.JoinHostPort(host, port)
	if s.Cert != "" && !s.AllowsPlaintext(certs.PortClients) {
		connect = "openssl s_client -quiet -CAfile " + ca + " -connect " + net.JoinHostPort(host, port)
	}
	if s.Cert != "" && !s.AllowsPlaintext(certs.PortHTTP) {
		flag = " --tls-ca " + ca
	}
	return connect, flag
}
