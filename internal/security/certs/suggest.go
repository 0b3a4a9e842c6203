package certs

import (
	"crypto/tls"
	"fmt"
	"strings"
)

// SuggestTLS adds a hint to a command's error if the server closed a connection without TLS. A TLS port
// does that when it receives plaintext. tlsConfig is the client's configuration, or nil if it uses no TLS.
func SuggestTLS(err error, tlsConfig *tls.Config) error {
	if err == nil || tlsConfig != nil {
		return err
	}
	wasClosed := strings.Contains(err.Error(), "EOF") || strings.Contains(err.Error(), "reset")
	if !wasClosed {
		return err
	}
	return fmt.Errorf("%w; if that port uses TLS, pass its CA with --tls-ca FILE", err)
}
