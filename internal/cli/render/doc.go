// Package render formats text for the command line: durations, tables, and the reports on nodes,
// jobs, plans and health that several commands share. It does no I/O.
//
// Package api defines the reports and their terms, such as plans, verdicts and the next step. Package core/disaster
// defines suspect and lost buckets. Output shows [Names] in place of node IDs.
package render
