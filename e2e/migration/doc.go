// Package migration moves data between Unkai and real Redis, Valkey and memcached servers, and runs the procedures
// of docs/MIGRATION.md as they are written.
package migration
