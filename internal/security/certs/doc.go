// Package certs loads and reloads certificates, and builds the TLS configurations of all ports.
//
// [Settings] name the [Files], which a [Store] parses into a [bundle]. expiry.go follows a certificate's [chain] from
// the leaf to its CA. A [Listener] runs the handshakes of a port.
//
// # Identities
//
// Nodes identify each other by a DNS name that all their certificates share. A gateway's
// certificate has that name with the prefix "gateway.". Other certificates from the same CA
// belong to clients.
//
// # Reloading
//
// A Store polls its files every five seconds. It keeps the old certificate if the new files are
// invalid or would make other processes reject this one. It reports the problem only when the same
// error occurs twice in a row, because the certificate and the key may be replaced one at a time.
// A request on Settings.Reload reloads the files and reports any problem immediately.
// A reload affects only new handshakes.
//
// # Concurrency
//
// Each Store has one polling goroutine, which publishes the certificates through an atomic pointer.
// Each Listener has one accept goroutine and one goroutine per handshake. At MaxHandshakes, it
// aborts the oldest handshake. The only lock is Listener.mu, which guards the list of handshakes.
package certs
