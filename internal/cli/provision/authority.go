package provision

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"time"
)

const (
	// caYears is long, because an operator must take several steps on every host to change the CA.
	caYears = 10
	// certificateYears bounds how long a removed host's certificate stays valid. Each run renews the others.
	certificateYears = 1
	// backdating lets a host whose clock is behind accept a new certificate.
	backdating = 24 * time.Hour
)

// authority is the cluster's CA. It signs a certificate for each host. Each run of 'unkai init' renews
// those certificates, but never replaces the CA, because running hosts would not trust a new one.
type authority struct {
	cert *x509.Certificate
	key  crypto.PrivateKey
	// trusted is the text of the CA file. The operator may have appended other CAs.
	trusted string
}

// openAuthority creates or loads the CA, and decides when this run's certificates expire.
// loadState has set CreatedCA if the directory is missing or empty. r.create and r.update only queue files, so a
// failed step leaves the directory unchanged.
func (r *run) openAuthority() (err error) {
	if r.result.CreatedCA {
		r.ca, err = r.createAuthority()
	} else {
		r.ca, err = r.loadAuthority()
	}
	if err != nil {
		return err
	}
	const advice = "see docs/reference/ACCESS.md#change-the-ca"
	caExpires := r.ca.cert.NotAfter
	if !caExpires.After(r.Now) {
		return fmt.Errorf("%s expired on %s: %s", r.pathOf(caCertFile), caExpires.Format(time.DateOnly), advice)
	}
	r.result.Expires = r.Now.AddDate(certificateYears, 0, 0).UTC().Truncate(time.Second)
	if caExpires.Before(r.result.Expires) {
		r.result.Expires = caExpires
		r.warnf("the CA expires on %s, and the certificates with it: %s", caExpires.Format(time.DateOnly), advice)
	}
	return nil
}

func (r *run) createAuthority() (*authority, error) {
	key, err := r.createKey(caKeyFile)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		// Clients may trust several clusters.
		Subject:               pkix.Name{CommonName: "Unkai CA " + rand.Text()[:8]},
		NotBefore:             r.Now.Add(-backdating),
		NotAfter:              r.Now.AddDate(caYears, 0, 0),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("create the CA: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("create the CA: %w", err)
	}
	ca := &authority{cert: cert, key: key, trusted: encodePEM("CERTIFICATE", der)}
	r.create(pendingFile{caCertFile, ca.trusted, publicMode})
	return ca, nil
}

func (r *run) loadAuthority() (*authority, error) {
	const advice = "restore it from a copy, because the running hosts would not trust a new CA"
	trusted, err := os.ReadFile(r.pathOf(caCertFile))
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, advice)
	}
	key, err := os.ReadFile(r.pathOf(caKeyFile))
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, advice)
	}
	pair, err := tls.X509KeyPair(trusted, key)
	if err != nil {
		return nil, fmt.Errorf("load the CA from %s and %s: %w", r.pathOf(caCertFile), caKeyFile, err)
	}
	if !pair.Leaf.IsCA {
		return nil, fmt.Errorf("the first certificate in %s is not a CA", r.pathOf(caCertFile))
	}
	return &authority{cert: pair.Leaf, key: pair.PrivateKey, trusted: string(trusted)}, nil
}

func (r *run) createKey(name string) (crypto.Signer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate %s: %w", name, err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", name, err)
	}
	r.create(pendingFile{name, encodePEM("PRIVATE KEY", der), privateMode})
	return key, nil
}

// addCertificate creates BASE.key and BASE.crt for a role and for hosts. If both exist, it renews the
// certificate with the same key and names, so that a running server needs only one new file.
// The role is the DNS name that identifies the certificate as a node's or a gateway's.
func (r *run) addCertificate(base, role string, hosts ...string) error {
	certFile, keyFile := base+".crt", base+".key"
	template := &x509.Certificate{
		// A client certificate logs in as the user in its common name. This one matches no user, because no username
		// has a space.
		Subject:               pkix.Name{CommonName: "Unkai " + role},
		NotBefore:             r.Now.Add(-backdating),
		NotAfter:              r.result.Expires,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	pair, err := tls.LoadX509KeyPair(r.pathOf(certFile), r.pathOf(keyFile))
	switch {
	case errors.Is(err, fs.ErrNotExist) && !exists(r.pathOf(certFile)) && !exists(r.pathOf(keyFile)):
		key, err := r.createKey(keyFile)
		if err != nil {
			return err
		}
		addNames(template, append([]string{role, "localhost", "127.0.0.1"}, hosts...))
		text, err := r.ca.sign(template, key.Public())
		r.create(pendingFile{certFile, text, publicMode})
		return err
	case err != nil:
		return fmt.Errorf("load %s and its key: %w; to get a new pair, delete both files", r.pathOf(certFile), err)
	case pair.Leaf.CheckSignatureFrom(r.ca.cert) != nil:
		r.result.Edited = append(r.result.Edited, certFile)
		r.warnf("%s was not renewed, because another CA issued it; to get a new pair, delete it and its key", certFile)
		return nil
	}
	template.DNSNames = pair.Leaf.DNSNames
	template.IPAddresses = pair.Leaf.IPAddresses
	text, err := r.ca.sign(template, pair.Leaf.PublicKey)
	r.update(pendingFile{certFile, text, publicMode})
	return err
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func addNames(cert *x509.Certificate, names []string) {
	for _, name := range appendMissing(nil, names) {
		if ip := net.ParseIP(name); ip != nil {
			cert.IPAddresses = append(cert.IPAddresses, ip)
		} else {
			cert.DNSNames = append(cert.DNSNames, name)
		}
	}
}

func (ca *authority) sign(template *x509.Certificate, key crypto.PublicKey) (string, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key, ca.key)
	if err != nil {
		return "", fmt.Errorf("sign a certificate: %w", err)
	}
	return encodePEM("CERTIFICATE", der), nil
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
