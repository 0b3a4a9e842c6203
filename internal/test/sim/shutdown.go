package sim

import (
	"context"
	"fmt"
	"time"

	"unkai/internal/node"
	"unkai/internal/store"
)

// shutDownHost asks h's node to shut down gracefully. The node saves a checkpoint, and its next
// start uses the Merkle trees in it.
func (sim *Simulation) shutDownHost(h *host) {
	if n, _ := h.runningNode(); n != nil && !sim.cfg.Memory {
		h.mu.Lock()
		h.node = nil
		h.mu.Unlock()
		close(h.shutdown) // The goroutine that started the node then calls stopAndRestart
	}
}

// stopAndRestart runs on the goroutine of the node's boot. Other faults may hit the node while it
// stops.
func (sim *Simulation) stopAndRestart(h *host, n *node.Node, stopped chan struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := n.Stop(ctx)
	sim.runOnBus(0 /* delay */, "shut down", func() {
		select {
		case <-stopped: // Crashed during the shutdown
			return
		default:
		}
		if err != nil && n.Err() == nil {
			sim.fail(fmt.Errorf("host %d failed to shut down: %w", h.number, err))
		}
		sim.closeGracefully(h.endpoint)
		sim.endProcess(h)
		maxDowntime := 10 * time.Second
		if sim.cfg.PlannedWork || sim.cfg.Degraded != nil {
			maxDowntime = maxPlannedPause
		}
		sim.scheduleRestart(h, maxDowntime)
	})
}

// SaveCheckpoint implements store.Checkpointer.
func (e *Engine) SaveCheckpoint(data []byte) error {
	return e.commitChange(func(*bucket) error {
		if e.full {
			return store.ErrFull
		}
		return nil
	}, change{scope: scopeBarrier, do: func(d *Disk) { d.checkpoint = data }})
}

// TakeCheckpoint implements store.Checkpointer. A node calls it while it opens the store.
func (e *Engine) TakeCheckpoint() ([]byte, error) {
	if e.openDelay > 0 {
		time.Sleep(e.openDelay)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if err := e.checkAlive(); err != nil {
		return nil, err
	}
	data := e.disk.checkpoint
	e.disk.checkpoint = nil
	return data, nil
}
