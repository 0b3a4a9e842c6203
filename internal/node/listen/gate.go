package listen

import "net"

// Gate is a listener that can refuse connections and keep its address. Listener implements it
// with TCP sockets.
type Gate interface {
	net.Listener
	Refuse()
	Admit() error
	Refuses() bool
}
