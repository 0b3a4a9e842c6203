// Package cli implements the commands of the unkai binary.
//
// Main builds an app, which holds the process's streams, environment and signals, and runs the
// command tree of root.go. A command returns an error, and app.run prints it and maps it to an exit
// code (errors.go). Each command is in the file of its name. The commands that start a job, such
// as attach and detach, share change.go.
//
// Most commands are of two kinds:
//
//   - Servers (serve and gateway) share their flags, startup and shutdown in server.go.
//   - Clients share --http, --config, --login, --tls-* and --yes in clientOptions (options.go, connection.go). They
//     reach a node's HTTP API through package adminclient, which also polls long operations with failover. Those
//     that send keys use endpoints, which are the memcached addresses of nodes or gateways (endpoints.go).
//
// loadSettings fills the flags that are not on the command line from the environment, and then from the
// configuration file. A client command takes only its connection settings from that file.
//
// Text from a cluster may contain control characters, so the print methods of app escape them.
// Results go to standard output. Notes, prompts and progress go to standard error.
//
// A command runs on one goroutine, and app has no lock. Other goroutines do work such as waiting for a
// signal, starting a server or running a backup. An adminclient.Client is safe for concurrent use.
//
// Other packages do the work of the larger commands, and define their terms:
//   - Package api has the reports, including plans and the next step ([api.NextStep]). Package render formats them.
//   - Package backup has parts, Gaps, series and their snapshots. Imports and restores share import_run.go, which
//     passes a [recordSource] to package loader.
//   - Package core/disaster has the suspect and lost buckets of a recovery.
//   - Packages top, devcluster, provision and bugreport implement 'unkai top', 'dev', 'init' and 'debug'.
package cli
