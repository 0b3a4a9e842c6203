package top

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gdamore/tcell/v3"
	"github.com/gdamore/tcell/v3/color"

	"unkai/internal/base/wait"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

// Watch shows a live view on the terminal until the user quits or ctx ends. first is a sample from
// the node of client.
func Watch(ctx context.Context, client adminclient.Client, first *Sample) error {
	screen, err := tcell.NewScreen()
	if err == nil {
		err = screen.Init()
	}
	if err != nil {
		return fmt.Errorf("initialize the terminal: %w; 'unkai top | cat' prints one snapshot", err)
	}
	defer screen.Fini()
	return runScreen(ctx, screen, client, first)
}

// runScreen polls in the background and redraws the screen until the user quits.
func runScreen(ctx context.Context, screen tcell.Screen, client adminclient.Client, first *Sample) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan pollResult)
	go runPolls(ctx, client, first, results)
	prev, cur, v := first, first, view{sort: sortByState}
	for {
		f := drawFrame(screen, prev, cur, v)
		v.scroll = f.scroll
		select {
		case <-ctx.Done():
			return nil
		case a := <-results:
			if a.err != nil {
				v.pollError = fmt.Sprintf("no response for %v: %v", time.Since(cur.at).Round(time.Second), a.err)
			} else {
				prev, cur = cur, a.Sample
				v.pollError = ""
			}
		case e, ok := <-screen.EventQ():
			if !ok {
				return nil
			}
			if _, resized := e.(*tcell.EventResize); resized {
				screen.Sync()
			}
			var quit bool
			v, quit = v.handleKey(keyName(e), f.order)
			if quit {
				return nil
			}
		}
	}
}

// pollResult is a sample, or the error that prevented it.
type pollResult struct {
	*Sample
	err error
}

// runPolls sends the result of each poll until ctx ends. prev is a sample from the node of client.
func runPolls(ctx context.Context, client adminclient.Client, prev *Sample, results chan<- pollResult) {
	addresses := adminclient.Addresses(client.Address, prev.nodes.Nodes) // The first is the node to poll
	delay := FirstInterval
	for wait.Sleep(ctx, delay) == nil {
		sample, err := Poll(ctx, client.At(addresses[0]), prev)
		if err == nil {
			prev = sample
			addresses = adminclient.Addresses(addresses[0], sample.nodes.Nodes)
			delay = refreshInterval * time.Duration(1+len(sample.nodes.Nodes)/nodesPerRefreshStep)
		} else { // Fail over to the next node
			addresses = append(addresses[1:], addresses[0])
			delay = FirstInterval
		}
		select {
		case <-ctx.Done():
			return
		case results <- pollResult{sample, err}:
		}
	}
}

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
			line += strings.Repeat(" ", max(0, width-render.Width(line)))
		}
		screen.PutStrStyled(0, y, line, style)
	}
	screen.Show()
	return p
}

// keyName returns the name that handleKey uses for a key event, or "" for other events.
func keyName(e tcell.Event) string {
	k, ok := e.(*tcell.EventKey)
	switch {
	case !ok:
		return ""
	case k.Key() == tcell.KeyRune:
		return k.Str()
	}
	return tcell.KeyNames[k.Key()]
}
