package certs

import (
	"crypto/tls"
	"fmt"
	"strings"
)

// SuggestTLS suggests TLS if the server closed a plain connection.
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
