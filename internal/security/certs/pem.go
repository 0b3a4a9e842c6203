package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// This file decodes the certificate and key files that operators supply (files.go). It tolerates the
// encodings that editors produce. It reports damage instead of skipping it, so that no certificate of a
// chain is silently missing.

// asciiOnly undoes what editors and cat do to PEM. PEM is ASCII, so dropping byte-order marks and NUL
// bytes decodes UTF-8, UTF-16 and concatenations of both.
var asciiOnly = strings.NewReplacer("\x00", "", "\xef\xbb\xbf", "", "\xff\xfe", "", "\xfe\xff", "", "\r", "\n")

// decodePEM returns all blocks of a file. Unlike pem.Decode, it does not skip a malformed block.
func decodePEM(file []byte) (blocks []*pem.Block, err error) {
	const begin, end = "-----BEGIN", "-----END"
	// Concatenated files may lack a newline between them.
	text := strings.ReplaceAll(asciiOnly.Replace(string(file)), "-----"+begin, "-----\n"+begin)
	var block bytes.Buffer
	malformed := func() error {
		return fmt.Errorf("PEM block %d is truncated or malformed", len(blocks)+1)
	}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		ends := strings.Contains(line, end)
		isBetweenBlocks := block.Len() == 0 && !ends && !strings.Contains(line, begin)
		if line == "" || line[0] == '#' || isBetweenBlocks {
			continue
		}
		if block.Len() > 0 && strings.Contains(line, begin) {
			return nil, malformed()
		}
		block.WriteString(line + "\n")
		if ends {
			decoded, _ := pem.Decode(block.Bytes())
			if decoded == nil {
				return nil, malformed()
			}
			blocks = append(blocks, decoded)
			block = bytes.Buffer{}
		}
	}
	if block.Len() > 0 {
		return nil, malformed()
	}
	return blocks, nil
}

// parseCertificate parses a certificate. In OpenSSL's TRUSTED CERTIFICATE, trust settings follow it.
func parseCertificate(block *pem.Block) (*x509.Certificate, error) {
	der := block.Bytes
	var first asn1.RawValue
	if rest, err := asn1.Unmarshal(der, &first); err == nil && len(rest) > 0 && block.Type == "TRUSTED CERTIFICATE" {
		var settings struct {
			Trusted  []asn1.ObjectIdentifier `asn1:"optional"`
			Rejected []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
		}
		if _, err := asn1.Unmarshal(rest, &settings); err != nil || len(settings.Rejected) > 0 {
			return nil, errors.New(
				"has trust restrictions, which are not supported: remove it, or convert it with 'openssl x509'")
		}
		der = first.FullBytes
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("is corrupt: %w", err)
	}
	return c, nil
}
