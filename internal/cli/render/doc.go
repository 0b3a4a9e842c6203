// Package render formats text for the command line: durations, tables, and the reports on nodes,
// jobs, plans and health that several commands share. It does no I/O.
package render
