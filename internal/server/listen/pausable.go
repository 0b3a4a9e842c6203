package listen

import "net"

// PausableListener is a listener that can refuse connections and keep its address. Listener implements it
// with TCP sockets.
// A node pauses its client ports while it cannot serve. A gateway pauses them only while it starts. Clients
// then try another server, and no other program can take the port.
type PausableListener interface {
	net.Listener
	Pause()
	Resume() error
	IsPaused() bool
}
