// Package command has what the commands of the unkai binary share: output, settings, flag types, connections, errors
// and exit codes.
//
// An [App] holds the process's streams, environment and signals. A command returns an error, and [App.Run] prints it
// and maps it to an exit code (errors.go).
//
// Client commands share --http, --config, --login, --tls-* and --yes in [Options] (options.go, connection.go). They
// reach a node's HTTP API through package adminclient, which also polls long operations with failover. Those that
// send keys use endpoints, which are the memcached addresses of nodes or gateways (endpoints.go).
//
// [LoadSettings] fills the flags that are not on the command line from the environment, and then from the
// configuration file. A client command takes only its connection settings from that file.
//
// Text from a cluster may contain control characters, so the print methods of App escape them.
// Results go to standard output. Notes, prompts and progress go to standard error.
//
// A command runs on one goroutine, and App has no lock. Other goroutines do work such as waiting for a
// signal, starting a server or running a backup. An adminclient.Client is safe for concurrent use.
package command
