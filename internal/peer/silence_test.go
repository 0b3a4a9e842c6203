package peer

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestHowLongSilenceMayLast(t *testing.T) {
	const second = int64(time.Second / tick)
	type heard struct{ at, lasted int64 }
	for name, c := range map[string]struct {
		heard []heard
		late  int64 // of this node, at 0
		at    int64
		most  int64
	}{
		"nothing is known":       {most: second / 2},
		"beats come as they are": {heard: []heard{{0, 16}}, most: second / 2},
		"beats come late":        {heard: []heard{{0, 30}, {second, 40}, {2 * second, 16}}, at: 3 * second, most: 120},
		"it was long":            {heard: []heard{{0, 190}}, most: 2 * second},
		"it is remembered":       {heard: []heard{{0, 40}}, at: 59 * second, most: 120},
		"it is forgotten":        {heard: []heard{{0, 40}}, at: 60 * second, most: second / 2},
		"all is forgotten":       {heard: []heard{{0, 40}, {31 * second, 30}}, at: 1000 * second, most: second / 2},
		"a hiccup of this node":  {late: 1, most: second / 2},
		"this node was late":     {late: 25, most: 120},
		"and is no more":         {late: 25, at: 60 * second, most: second / 2},
	} {
		var s silence
		for _, h := range c.heard {
			s.ended(h.at, h.lasted)
		}
		if c.late > 0 {
			s.late(0, c.late)
		}
		if got := s.most(c.at); got != c.most {
			t.Errorf("%s: %d ticks, want %d", name, got, c.most)
		}
	}
}

// single is a listener for one connection.
type single chan net.Conn

func (l single) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (l single) Close() error   { close(l); return nil }
func (l single) Addr() net.Addr { return &net.UnixAddr{} }

// Nodes of the first release take half a second of silence for a death, whatever was usual:
// they hear something three times in that time, also when there is nothing to say. And they are
// not given up, who say nothing but that they are there.
func TestTheFirstReleaseHearsEnough(t *testing.T) {
	for _, dials := range []bool{true, false} { // who of the two
		synctest.Test(t, func(t *testing.T) {
			c, theirs := net.Pipe()
			l, dialled := make(single, 1), 0
			p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }, Dial: func(context.Context, string) (net.Conn, error) {
				if dialled++; dialled > 1 {
					return nil, net.ErrClosed
				}
				return theirs, nil
			}})
			if err != nil {
				t.Fatal(err)
			}
			p.Start()
			h := hello{oldest: oldestVersion, newest: oldestVersion, self: 1, run: 1}
			if dials {
				l <- theirs
			} else {
				p.SetAddr(1, "there")
				if _, err := readHello(c); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := c.Write(h.append(nil)); err != nil {
				t.Fatal(err)
			}
			if dials {
				if _, err := readHello(c); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var beats sync.WaitGroup
			beats.Go(func() { // it beats, too
				for ctx.Err() == nil {
					_, _ = c.Write(appendFrame(nil, frame{what: beat})) // until the end
					time.Sleep(150 * time.Millisecond)
				}
			})
			r := frameSource{src: c}
			for last := time.Now(); ctx.Err() == nil; last = time.Now() {
				if _, err := r.next(); err != nil {
					t.Fatal(err)
				}
				if d := time.Since(last); d > 500*time.Millisecond/3 {
					t.Fatalf("nothing was heard for %v", d)
				}
			}
			if s := p.Stats(); s.IncomingConns+s.OutgoingConns != 1 || dialled > 1 {
				t.Errorf("dialled %d times: %+v", dialled, s)
			}
			_ = c.Close()
			beats.Wait()
			if err := p.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
