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

func (o *app) topCommand() *cobra.Command {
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
		if _, err := loadSettings(cmd.Flags(), o.env); err != nil {
			return usageError{err}
		}
		if address == "" || address == off {
			return usageError{fmt.Errorf("http: must be the address of a node, not %s", off)}
		}
		return o.runTop(cmd.Context(), address)
	}
	return o.introduced(cmd)
}

func (o *app) runTop(ctx context.Context, address string) error {
	ctx, interrupted, release := o.withSignals(ctx)
	defer release()
	first, err := o.Poll(ctx, address, nil)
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
		return interrupted("interrupted before the first rates were measured")
	case <-time.After(FirstInterval):
	}
	next, err := o.Poll(ctx, address, first)
	if err != nil {
		return err
	}
	return o.printf("%s\n", strings.Join(buildFrame(first, next, view{sort: sortByState}, Columns, 0).lines, "\n"))
}

const (
	// FirstInterval is the delay between the first two samples. It is short, so that rates appear
	// soon.
	FirstInterval = time.Second
	// snapshotHotKeys is the number of hot keys in a frame without a height limit.
	snapshotHotKeys = 5
	// refreshInterval is the delay between later samples. It grows with the cluster.
	refreshInterval = 2 * time.Second
)

// Poll reads the cluster's state from the node at address, and each node's status from that node.
// It reuses the history of prev, which may be nil, for historyInterval.
func (o *app) Poll(ctx context.Context, address string, prev *Sample) (*Sample, error) {
	sample := &Sample{statuses: map[string]*api.Status{}}
	if _, err := o.within(ctx, address, "/v1/nodes", &sample.nodes); err != nil {
		return nil, err
	}
	if _, err := o.within(ctx, address, "/v1/jobs", &sample.jobs); err != nil {
		return nil, err
	}
	sample.hot = &api.HotKeys{}
	if _, err := o.within(ctx, address, "/v1/hot", sample.hot); err != nil {
		sample.hot = nil // Earlier releases do not report hot keys
	}
	sample.at = time.Now()
	if prev != nil && sample.at.Sub(prev.historyAt) < historyInterval {
		sample.history, sample.historyAt = prev.history, prev.historyAt
	} else {
		sample.history, sample.historyAt = &api.History{}, sample.at
		if _, err := o.within(ctx, address, "/v1/history", sample.history); err != nil {
			sample.history = nil
		}
	}
	addresses := adminAddresses(address, sample.nodes.Nodes)
	all := peer.FanOut(ctx, addresses, requestTimeout, func(ctx context.Context, addr string) *api.Status {
		var s api.Status
		if _, err := page(ctx, addr, "/v1/status", &s); err != nil {
			return nil // The frame shows this node without rates
		}
		return &s
	})
	for _, s := range all {
		if s != nil {
			sample.statuses[s.Node] = s
		}
	}
	return sample, nil
}

// adminAddresses returns first, followed by the distinct HTTP addresses of the live nodes.
func adminAddresses(first string, all []api.Node) []string {
	addresses := []string{first}
	for i := range all {
		addr := adminAddress(&all[i])
		if !all[i].Alive || addr == "" || slices.Contains(addresses, addr) || isLoopback(addr) && !isLoopback(first) { // Loopback on another machine
			continue
		}
		addresses = append(addresses, addr)
	}
	return addresses
}

// adminAddress returns a node's HTTP address, or "" if it has none. It replaces a wildcard host
// with the host of the peer address.
func adminAddress(m *api.Node) string {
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

// runScreen polls in the background and redraws the screen until the user quits.
func (o *app) watchTop(ctx context.Context, screen tcell.Screen, address string, first *Sample) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type pollResult struct {
		*Sample
		err error
	}
	results := make(chan pollResult)
	go func() {
		addresses, delay, prev := adminAddresses(address, first.nodes.Nodes), FirstInterval, first
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(delay):
			}
			sample, err := o.Poll(ctx, addresses[0], prev)
			if err == nil {
				prev, addresses, delay = sample, adminAddresses(addresses[0], sample.nodes.Nodes), refreshInterval*time.Duration(1+len(sample.nodes.Nodes)/64)
			} else { // Fail over to the next node
				addresses, delay = append(addresses[1:], addresses[0]), FirstInterval
			}
			select {
			case <-ctx.Done():
				return
			case results <- pollResult{sample, err}:
			}
		}
	}()
	prev, cur, v := first, first, view{sort: sortByState}
	for {
		p := drawFrame(screen, prev, cur, v)
		v.scroll = p.scroll
		select {
		case <-ctx.Done():
			return nil
		case a := <-results:
			if a.err != nil {
				v.pollError = fmt.Sprintf("no response for %v: %v", time.Since(cur.at).Round(time.Second), a.err)
			} else {
				prev, cur, v.pollError = cur, a.Sample, ""
			}
		case e, ok := <-screen.EventQ():
			if !ok {
				return nil
			}
			if _, resized := e.(*tcell.EventResize); resized {
				screen.Sync()
			}
			quit := false
			if v, quit = v.handleKey(keyName(e), p.order); quit {
				return nil
			}
		}
	}
}

// drawFrame builds a frame and shows it on the screen.
func drawFrame(screen tcell.Screen, prev, cur *Sample, v view) frame {
	width, height := screen.Size()
	p := buildFrame(prev, cur, v, width, height)
	screen.Clear()
	for y, line := range p.lines {
		style := tcell.StyleDefault
		switch {
		case y < p.alarmLines:
			style = style.Bold(true).Foreground(color.Red)
		case y == p.selectedLine:
			style = style.Reverse(true)
			line += strings.Repeat(" ", max(0, width-Width(line)))
		}
		screen.PutStrStyled(0, y, line, style)
	}
	screen.Show()
	return p
}

// keyName returns the name that handleKey uses for a key event, or "" for other events.
func keyName(e tcell.Event) string {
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
