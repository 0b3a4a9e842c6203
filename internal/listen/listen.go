// Package listen takes the addresses at which a node is reached: all that a name has. A
// listener can refuse connections for a while and keep its addresses.
package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// Listener accepts connections at every address of a name.
type Listener struct {
	all   []*net.TCPListener
	conns chan accepted
	ended sync.WaitGroup

	mu      sync.Mutex
	refuses bool
	turn    chan struct{} // closed, and replaced, when refuses changes
	closed  chan struct{}
}

type accepted struct {
	conn net.Conn
	err  error
}

// Open listens at HOST:PORT. Of the addresses that a name has, those of other machines, and
// of a kind that this one does not have, are left out.
func Open(address string) (*Listener, error) {
	hosts, port, err := resolve(context.Background(), address)
	if err != nil {
		return nil, err
	}
	all, err := bind(hosts, port)
	if err != nil {
		return nil, err
	}
	l := &Listener{all: all, conns: make(chan accepted), turn: make(chan struct{}), closed: make(chan struct{})}
	for _, one := range all {
		l.ended.Go(func() { l.accept(one) })
	}
	return l, nil
}

// resolve gives the addresses of a name, IPv4 first.
func resolve(ctx context.Context, address string) (hosts []string, port int, err error) {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return nil, 0, err
	}
	if port, err = net.DefaultResolver.LookupPort(ctx, "tcp", service); err != nil {
		return nil, 0, err
	}
	switch host {
	case "":
		return []string{""}, port, nil
	case "localhost": // what clients take it for, whatever the system's list of hosts says
		return []string{"127.0.0.1", "::1"}, port, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, 0, err
	}
	var others []string
	seen := map[string]bool{}
	for _, ip := range ips {
		ip = ip.Unmap()
		text := ip.String()
		switch {
		case seen[text]:
		case ip.Is4():
			hosts = append(hosts, text)
		default:
			others = append(others, text)
		}
		seen[text] = true
	}
	return append(hosts, others...), port, nil
}

// Lookup gives the addresses of HOST:PORT; none when the name has none, or they cannot be had.
func Lookup(ctx context.Context, address string) (all []string) {
	hosts, port, err := resolve(ctx, address)
	if err != nil {
		return nil // who connects to the name itself is told why
	}
	for _, host := range hosts {
		all = append(all, net.JoinHostPort(host, strconv.Itoa(port)))
	}
	return all
}

// bindTries is how often a free port is looked for that is free at every address.
const bindTries = 100

// bind listens at all hosts that are this machine's, at one port; 0: any that is free.
func bind(hosts []string, port int) ([]*net.TCPListener, error) {
	if port != 0 {
		return bindAt(hosts, port)
	}
	var err error
	for range bindTries {
		// A port that the system has chosen is lost when connections are refused, one that
		// was asked for is not.
		var free []*net.TCPListener
		if free, err = bindAt(hosts, 0); err != nil {
			return nil, err
		}
		port := free[0].Addr().(*net.TCPAddr).Port
		for _, l := range free {
			err = errors.Join(err, l.Close())
		}
		if err != nil {
			return nil, err
		}
		var all []*net.TCPListener
		if all, err = bindAt(hosts, port); err == nil {
			return all, nil
		}
		if !errors.Is(err, unix.EADDRINUSE) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("find a free port: %w", err)
}

func bindAt(hosts []string, port int) ([]*net.TCPListener, error) {
	var all []*net.TCPListener
	var missing error
	for _, host := range hosts {
		l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err == nil {
			all = append(all, l.(*net.TCPListener))
			continue
		}
		if missing == nil {
			missing = err
		}
		if !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.EAFNOSUPPORT) {
			for _, l := range all {
				_ = l.Close()
			}
			return nil, err
		}
	}
	if len(all) == 0 {
		return nil, missing
	}
	return all, nil
}

// accept passes connections at one address on, or turns them away.
func (l *Listener) accept(from *net.TCPListener) {
	for {
		_, before := l.state()
		conn, err := from.Accept()
		refuses, now := l.state()
		switch {
		case refuses && err == nil:
			// It came just before, or the system does not refuse for us. Cut off is the
			// next best: who asked for nothing yet goes elsewhere.
			_ = conn.(*net.TCPConn).SetLinger(0)
			_ = conn.Close()
		case refuses:
			select {
			case <-now:
			case <-l.closed:
				return
			}
		case err != nil && before != now: // it refused meanwhile
		default:
			select {
			case l.conns <- accepted{conn, err}:
			case <-l.closed:
				if err == nil {
					_ = conn.Close()
				}
				return
			}
		}
	}
}

func (l *Listener) state() (refuses bool, turn chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.refuses, l.turn
}

// IsPaused reports whether connections are refused.
func (l *Listener) IsPaused() bool {
	refuses, _ := l.state()
	return refuses
}

// Pause has connections refused as if nobody listened, while the addresses stay taken.
func (l *Listener) Pause() { _ = l.set(true) }

// Resume has connections accepted again.
func (l *Listener) Resume() error { return l.set(false) }

func (l *Listener) set(refuses bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.closed:
		return nil
	default:
	}
	if l.refuses == refuses {
		return nil
	}
	var errs []error
	for _, one := range l.all {
		errs = append(errs, hush(one, refuses))
	}
	l.refuses = refuses
	close(l.turn)
	l.turn = make(chan struct{})
	return errors.Join(errs...)
}

// backlog is how many connections may wait to be accepted; the system has its own limit.
const backlog = 1<<16 - 1

// hush has the system refuse connections at an address, or no more. Linux can: shut down, a
// socket listens no more and is still bound. Elsewhere that is an error, and accept refuses.
func hush(l *net.TCPListener, refuses bool) error {
	raw, err := l.SyscallConn()
	if err != nil {
		return err
	}
	var did error
	err = raw.Control(func(fd uintptr) {
		if refuses {
			// While nobody listens another program could take the address, if both allow it.
			did = errors.Join(reuse(int(fd), 0), unix.Shutdown(int(fd), unix.SHUT_RD))
		} else {
			did = errors.Join(reuse(int(fd), 1), unix.Listen(int(fd), backlog))
		}
	})
	return errors.Join(err, did)
}

func reuse(fd, yes int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, yes) }

// Accept gives the next connection at any of the addresses.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case next := <-l.conns:
		return next.conn, next.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close gives the addresses back.
func (l *Listener) Close() error {
	l.mu.Lock()
	select {
	case <-l.closed:
		l.mu.Unlock()
		return net.ErrClosed
	default:
	}
	close(l.closed)
	var errs []error
	for _, one := range l.all {
		errs = append(errs, one.Close())
	}
	l.mu.Unlock()
	l.ended.Wait()
	return errors.Join(errs...)
}

// Addr is the first of the addresses.
func (l *Listener) Addr() net.Addr { return l.all[0].Addr() }
