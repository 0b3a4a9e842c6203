package cli

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gdamore/tcell/v3"
	"github.com/gdamore/tcell/v3/color"
	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/peer"
)

func (o *outside) topCommand() *cobra.Command {
	address := node.DefaultConfig().HTTP
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show live throughput and latency per node",
		Long: "Show a live view of cluster health, fault tolerance, job progress, and each\n" +
			"node's throughput and latency. Press ? for the keys that sort the table and\n" +
			"show details.\n\n" +
			"The command polls each node at its own HTTP address. Rates are missing for\n" +
			"nodes that it cannot reach there.\n\n" +
			"If the output is not a terminal, the command prints one snapshot and exits.",
		Example: "  unkai top\n  unkai top --http 10.0.0.1:11080\n  unkai top | head",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&address, "http", address, "HTTP address of any node")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := settle(cmd.Flags(), o.env); err != nil {
			return usageError{err}
		}
		if address == "" || address == off {
			return usageError{fmt.Errorf("http: must be the address of a node, not %s", off)}
		}
		return o.top(cmd.Context(), address)
	}
	return o.introduced(cmd)
}

func (o *outside) top(ctx context.Context, address string) error {
	ctx, left, release := o.watching(ctx)
	defer release()
	first, err := o.look(ctx, address, nil)
	if err != nil {
		return err
	}
	if out, ok := o.out.(*os.File); ok && isTerminal(out) {
		screen, err := tcell.NewScreen()
		if err == nil {
			err = screen.Init()
		}
		if err != nil {
			return fmt.Errorf("initialize the terminal: %w; 'unkai top | cat' prints one snapshot", err)
		}
		defer screen.Fini()
		return o.watchTop(ctx, screen, address, first)
	}
	select {
	case <-ctx.Done():
		return left("interrupted before the first rates were measured")
	case <-time.After(topFirst):
	}
	next, err := o.look(ctx, address, first)
	if err != nil {
		return err
	}
	return o.print("%s\n", strings.Join(topPicture(first, next, view{sort: sortByState}, columns, 0).lines, "\n"))
}

const (
	// topFirst is how soon the second look follows the first, so that there are rates.
	topFirst = time.Second
	// topHot is how many hot keys a picture has that is as long as it takes.
	topHot = 5
	// topEvery is how long it rests between looks; with many nodes longer.
	topEvery = 2 * time.Second
)

// look asks one node for all, and each for itself. The last hour is that of the look before, as long
// as that is fresh.
func (o *outside) look(ctx context.Context, address string, before *look) (*look, error) {
	l := &look{each: map[string]*api.Status{}}
	if _, err := o.within(ctx, address, "/v1/nodes", &l.nodes); err != nil {
		return nil, err
	}
	if _, err := o.within(ctx, address, "/v1/jobs", &l.jobs); err != nil {
		return nil, err
	}
	l.hot = &api.HotKeys{}
	if _, err := o.within(ctx, address, "/v1/hot", l.hot); err != nil {
		l.hot = nil // nodes of an earlier release do not know them
	}
	l.at = time.Now()
	if before != nil && l.at.Sub(before.heard) < hourEvery {
		l.hour, l.heard = before.hour, before.heard
	} else {
		l.hour, l.heard = &api.History{}, l.at
		if _, err := o.within(ctx, address, "/v1/history", l.hour); err != nil {
			l.hour = nil
		}
	}
	doors := topDoors(address, l.nodes.Nodes)
	all := peer.FanOut(ctx, doors, statusTimeout, func(ctx context.Context, door string) *api.Status {
		var s api.Status
		if _, err := page(ctx, door, "/v1/status", &s); err != nil {
			return nil // its figures are missing, and the picture says so
		}
		return &s
	})
	for _, s := range all {
		if s != nil {
			l.each[s.Node] = s
		}
	}
	return l, nil
}

// topDoors are the addresses for administration of the nodes that answer, each once, beginning
// with that which is asked.
func topDoors(asked string, all []api.Node) []string {
	doors := []string{asked}
	for i := range all {
		door := doorOf(&all[i])
		if !all[i].Alive || door == "" || slices.Contains(doors, door) || loopback(door) && !loopback(asked) { // of its own machine
			continue
		}
		doors = append(doors, door)
	}
	return doors
}

// doorOf is where a node can be asked; "": nowhere. Of one that listens at all its addresses it is
// that where other nodes reach it.
func doorOf(m *api.Node) string {
	if m.HTTP == off {
		return ""
	}
	at, err := netip.ParseAddrPort(m.HTTP)
	if err != nil || !at.Addr().IsUnspecified() {
		return m.HTTP
	}
	host, _, err := net.SplitHostPort(m.Peer)
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(int(at.Port())))
}

// watchTop shows one look after the other, until somebody has seen enough.
func (o *outside) watchTop(ctx context.Context, screen tcell.Screen, address string, first *look) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		*look
		err error
	}
	answers := make(chan answer)
	go func() {
		doors, rest, before := topDoors(address, first.nodes.Nodes), topFirst, first
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(rest):
			}
			l, err := o.look(ctx, doors[0], before)
			if err == nil {
				before, doors, rest = l, topDoors(doors[0], l.nodes.Nodes), topEvery*time.Duration(1+len(l.nodes.Nodes)/64)
			} else { // another node may know more
				doors, rest = append(doors[1:], doors[0]), topFirst
			}
			select {
			case <-ctx.Done():
				return
			case answers <- answer{l, err}:
			}
		}
	}()
	before, now, v := first, first, view{sort: sortByState}
	for {
		p := paint(screen, before, now, v)
		v.down = p.down
		select {
		case <-ctx.Done():
			return nil
		case a := <-answers:
			if a.err != nil {
				v.silence = fmt.Sprintf("no response for %v: %v", time.Since(now.at).Round(time.Second), a.err)
			} else {
				before, now, v.silence = now, a.look, ""
			}
		case e, ok := <-screen.EventQ():
			if !ok {
				return nil
			}
			if _, resized := e.(*tcell.EventResize); resized {
				screen.Sync()
			}
			quit := false
			if v, quit = v.press(keyOf(e), p.order); quit {
				return nil
			}
		}
	}
}

// paint puts a picture on the screen.
func paint(screen tcell.Screen, before, now *look, v view) picture {
	width, height := screen.Size()
	p := topPicture(before, now, v, width, height)
	screen.Clear()
	for y, line := range p.lines {
		style := tcell.StyleDefault
		switch {
		case y < p.alarm:
			style = style.Bold(true).Foreground(color.Red)
		case y == p.chosen:
			style = style.Reverse(true)
			line += strings.Repeat(" ", max(0, width-wide(line)))
		}
		screen.PutStrStyled(0, y, line, style)
	}
	screen.Show()
	return p
}

// keyOf is what press calls a key; "": nothing.
func keyOf(e tcell.Event) string {
	k, ok := e.(*tcell.EventKey)
	if !ok {
		return ""
	}
	switch k.Key() {
	case tcell.KeyUp:
		return keyUp
	case tcell.KeyDown:
		return keyDown
	case tcell.KeyPgUp:
		return keyPageUp
	case tcell.KeyPgDn:
		return keyPageDown
	case tcell.KeyEnter:
		return keyEnter
	case tcell.KeyEscape:
		return keyEscape
	case tcell.KeyCtrlC:
		return "q"
	case tcell.KeyRune:
		return k.Str()
	}
	return ""
}
