// Package recovery tests backups, restores and imports, and the procedures of docs/RECOVERY.md. A disaster
// is a loss of nodes or stores from which a cluster cannot recover without an operator.
package recovery
