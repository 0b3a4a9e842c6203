package auth

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/telemetry/failures"
)

// A client is locked out if an operator has changed the password with which it logs in, or has removed its user. Only
// credentials that this process has once accepted count, so a stranger's failed logins cannot cause a finding.

// ErrRevokedLogin is an [ErrInvalidCredentials] for credentials that were valid earlier. It has the same text, so only
// the server can tell the two apart.
var ErrRevokedLogin = fmt.Errorf("%w", ErrInvalidCredentials)

// maxAccepted limits the credentials that a process remembers. It forgets all of them at the limit.
const maxAccepted = 4 * topology.MaxUsers

// maxLockout is how long old credentials cause a finding. A client with a leaked password could otherwise page the
// operator for ever.
const maxLockout = 24 * time.Hour

// lockouts holds the credentials that were accepted, and meters their later rejections.
type lockouts struct {
	// accepted maps credentials to the time of their first rejection since they were last accepted, or to the zero Time
	// if there was none. The digest covers the username, the kind of credentials and the password. It omits the stored
	// bcrypt hash, so an old password is still recognized after a change. Authenticator.mu guards the map.
	accepted   map[credentialDigest]time.Time
	rejections failures.Meter
	count      atomic.Int64
}

// The kinds of credentials.
const (
	byPassword    = "password"
	byCertificate = "certificate"
)

func (a *Authenticator) recordAccepted(name, kind, password string) {
	digest := a.digestCredentials(name, kind, password)
	a.mu.Lock()
	defer a.mu.Unlock()
	if l := &a.lockouts; l.accepted == nil || len(l.accepted) >= maxAccepted {
		l.accepted = map[credentialDigest]time.Time{}
	}
	a.lockouts.accepted[digest] = time.Time{}
}

// wasAccepted reports whether rejected credentials are those of a locked-out client. The first call for them starts
// the period of maxLockout.
func (a *Authenticator) wasAccepted(name, kind, password string) bool {
	digest := a.digestCredentials(name, kind, password)
	a.mu.Lock()
	defer a.mu.Unlock()
	rejectedAt, ok := a.lockouts.accepted[digest]
	if ok && rejectedAt.IsZero() {
		a.lockouts.accepted[digest] = time.Now()
		return true
	}
	return ok && time.Since(rejectedAt) < maxLockout
}

// WasPassword reports whether a rejected password is that of a locked-out client.
func (a *Authenticator) WasPassword(name, password string) bool {
	return a.wasAccepted(name, byPassword, password)
}

// recordLockout counts one rejection. The username is recorded as its error, so that the meter's most frequent cause
// is the user who is rejected most often.
func (a *Authenticator) recordLockout(name string) {
	a.lockouts.count.Add(1)
	a.lockouts.rejections.Record(errors.New(name), a.lockouts.count.Load)
}

// RecordRejection notes that a request was rejected because the client needs a login. If the client is locked out, it
// returns its user, and otherwise "".
func (c *Client) RecordRejection() (user string) {
	// The user is the one as which the client has logged in, or else that of a certificate that was once accepted, or
	// else Config.DefaultUser for a local client. c.name stays set after its user is removed.
	user = c.name
	if user == "" && c.certificate != "" && c.auth.wasAccepted(c.certificate, byCertificate, "") {
		user = c.certificate
	}
	if user == "" {
		user = c.defaultUser
	}
	if user == "" || c.authenticated {
		return ""
	}
	c.auth.recordLockout(user)
	return user
}

// CheckLockouts reports clients that stay locked out.
func (a *Authenticator) CheckLockouts() []api.Finding {
	s := a.lockouts.rejections.Summarize(a.lockouts.count.Load)
	if s == nil {
		return nil
	}
	const fact = "%d logins and requests were rejected in the last %v, most often of user %s"
	return []api.Finding{finding.ClientsLockedOut.New(fact, s.Failed, s.Period, s.Cause)}
}

// CheckLockoutsBriefly is like CheckLockouts, but names no user, because anyone can read what heartbeats spread.
func (a *Authenticator) CheckLockoutsBriefly() []api.Finding {
	if !a.lockouts.rejections.IsFailing() {
		return nil
	}
	return []api.Finding{finding.ClientsLockedOut.New("clients use a login that was changed or removed")}
}
