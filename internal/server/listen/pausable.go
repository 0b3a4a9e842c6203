package listen

import "net"

// PausableListener is a listener that can refuse connections and keep its address. Listener implements it with TCP
// sockets.
type PausableListener interface {
	net.Listener
	Pause()
	Resume() error
	IsPaused() bool
}
