package listen

import "net"

// PausableListener is a listener that can refuse connections and keep its address. Listener implements it
// with TCP sockets.
// A process pauses its client port while it cannot serve. Clients then try another server, and no other
// program can take the port.
type PausableListener interface {
	net.Listener
	Pause()
	Resume() error
	IsPaused() bool
}
