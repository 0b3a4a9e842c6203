// Package auth authenticates clients of every protocol, by password or client certificate. The topology stores the
// users and the bcrypt hashes of their passwords. A Client holds the state of one connection and recomputes its
// permissions ([access.Grant]) when the topology changes.
//
// # Password checks
//
// bcrypt is slow by design, so the Authenticator avoids and limits it:
//
//  1. Credentials that were verified or rejected before get the cached result.
//  2. Concurrent logins with the same credentials wait for one check.
//  3. If too many checks are pending, or the source address has failed too often, the login
//     fails with ErrTooManyLogins.
//  4. Otherwise bcrypt runs, on at most a quarter of the CPUs but at least one.
//
// The caches hold HMAC digests, never passwords. An unknown user costs one bcrypt computation
// too, so that timing does not reveal usernames.
//
// # Concurrency
//
// The package starts no goroutines. An Authenticator is safe for concurrent use, and a Client is
// not. Authenticator.mu guards the caches and the rate limiter. It is not held while bcrypt runs.
package auth
