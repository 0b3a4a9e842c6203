// Package embed runs an Unkai node inside a Go program. A Node has all methods of client.Client,
// and returns the same errors.
//
// By default the node opens no port, and fsyncs each write before it acknowledges it. With Options
// it also serves memcached clients or HTTP, or joins a cluster. Its data directory is the same as
// that of "unkai serve", so either can open a directory that the other has closed.
//
// Several nodes can run in one process. The package installs no signal handler, and does not change
// resource limits, garbage collector settings or the default logger. One of its dependencies imports
// package expvar, which adds /debug/vars to http.DefaultServeMux.
//
// Embedded calls do not authenticate and may use every key, because the program can read the data
// directory anyway. Clients of the node's ports authenticate as usual.
//
// Package embedtest starts temporary nodes and clusters for tests.
package embed
