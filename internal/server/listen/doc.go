// Package listen provides a TCP listener that binds every local address of a host name, and that
// can refuse connections without releasing its port. Lookup resolves remote addresses the same way.
//
// A node pauses its client ports while it cannot serve. A gateway pauses them only while it starts. Clients
// then get "connection refused" and try another server, and no other program can take the port.
//
// A [Pacer] slows the accepts while the server is overloaded (pacing.go).
//
// # Pausing
//
// On Linux, Pause clears SO_REUSEADDR and shuts the socket down, which leaves it bound but not
// listening. Resume calls listen(2) again. Where the kernel does not support this, the listener
// accepts each connection and resets it immediately.
//
// A socket keeps its port across a shutdown only if the port was requested explicitly. For port 0,
// Open therefore finds a free port and then binds it a second time.
//
// # Concurrency
//
// One goroutine per address accepts connections and passes them to Accept over an unbuffered
// channel. Close waits for these goroutines. The only lock is Listener.mu, which serializes Pause,
// Resume and Close.
package listen
