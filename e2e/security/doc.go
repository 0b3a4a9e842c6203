// Package security checks which clients, nodes and gateways a cluster admits, and what its logs reveal. Most tests run
// each host in a network namespace, and need Linux and root.
package security
