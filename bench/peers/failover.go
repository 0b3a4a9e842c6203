package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

const (
	// killClients clients share killRate operations per second, half of them writes. Every system
	// can sustain this rate.
	killClients = 8
	killRate    = 400
	// killDelay is how long the load runs before the kill.
	killDelay = 2 * time.Second
)

// failoverResult describes how killing one node affected the clients of the others. Times are in
// milliseconds from when an operation was due. Before, First and Later are p99 latencies before the
// kill, in the first second after it, and later.
type failoverResult struct {
	Leader                   bool // The killed node was the leader
	Before, First, Later     float64
	GapBefore                float64 // Longest time that a client went without a success, before the kill
	GapFirst, GapLater       float64 // The same, for gaps that start by the first second and later
	GapOpen                  bool    `json:",omitempty"` // A client never recovered
	FailedFirst, FailedLater int
	Error                    string `json:",omitempty"`
}

// opSample is the timing and result of one operation.
type opSample struct {
	due, end time.Duration // since the start
	err      error
}

// measureFailover kills a node with SIGKILL while the clients of the other nodes run an open loop.
// It kills the leader. If the system has no leader, the number of the benchmark round selects the node.
func (s *settings) measureFailover(ctx context.Context, srv *system.Server, round int) (*failoverResult, error) {
	victim, err := srv.FindLeader(ctx)
	if err != nil {
		return nil, fmt.Errorf("find the leader: %w", err)
	}
	leader := victim >= 0
	if !leader {
		victim = round % numNodes
	}
	// Connect assigns client i to node i%numNodes. Without the victim's clients, killClients remain.
	all, err := srv.Connect(ctx, killClients/(numNodes-1)*numNodes)
	if err != nil {
		return nil, err
	}
	var clients []load.Client
	for i, c := range all {
		if i%numNodes != victim {
			clients = append(clients, c)
		}
	}
	start, duration := time.Now(), killDelay+s.afterKill
	samples := make([][]opSample, len(clients))
	var wg sync.WaitGroup
	for clientID, c := range clients {
		wg.Go(func() { samples[clientID] = s.runOpenLoop(ctx, c, clientID, start, duration) })
	}
	err = wait.Sleep(ctx, killDelay)
	killedAt := time.Since(start)
	err = errors.Join(err, srv.Procs[victim].Kill())
	wg.Wait()
	res := summarizeFailover(samples, killedAt, duration)
	res.Leader = leader
	return &res, cmp.Or(err, ctx.Err())
}

// runOpenLoop sends operations on a fixed schedule. A late operation is sent immediately, and the
// delay counts as latency.
func (s *settings) runOpenLoop(ctx context.Context, c load.Client, clientID int, start time.Time, duration time.Duration) (out []opSample) {
	const step = killClients * time.Second / killRate
	var buf []byte
	for i := 0; ctx.Err() == nil; i++ {
		due := step*time.Duration(i) + step*time.Duration(clientID)/killClients
		if due >= duration || time.Since(start) > duration+system.FailoverTimeout {
			return out
		}
		time.Sleep(time.Until(start.Add(due)))
		op := []load.Op{load.Get, load.Set}[(i+clientID)%2]
		err := c.Send(ctx, load.Request{Op: op, Key: rand.IntN(s.keys), Size: valueLen}, &buf)
		out = append(out, opSample{due: due, end: time.Since(start), err: err})
	}
	return out
}

// summarizeFailover computes the result from each client's samples.
func summarizeFailover(samples [][]opSample, killedAt, duration time.Duration) (res failoverResult) {
	var before, first, later []time.Duration
	for _, clientSamples := range samples {
		gapStart := time.Duration(-1) // Negative outside a gap
		for _, op := range clientSamples {
			switch latency := op.end - op.due; {
			case op.end <= killedAt:
				before = append(before, latency)
			case op.due < killedAt+time.Second:
				first = append(first, latency)
			default:
				later = append(later, latency)
			}
			if op.err != nil && op.end > killedAt {
				res.recordFailure(op, killedAt)
			}
			if gapStart < 0 {
				gapStart = op.due
			}
			if op.err == nil {
				res.recordGap(gapStart, op.end, killedAt)
				gapStart = -1
			}
		}
		if gapStart >= 0 {
			res.GapOpen = true
			res.recordGap(gapStart, duration, killedAt)
		}
	}
	res.Before, res.First, res.Later = p99(before), p99(first), p99(later)
	return res
}

func (res *failoverResult) recordFailure(op opSample, killedAt time.Duration) {
	if op.due < killedAt+time.Second {
		res.FailedFirst++
	} else {
		res.FailedLater++
	}
	res.Error = cmp.Or(res.Error, op.err.Error())
}

// recordGap records an interval in which a client had no successful operation.
func (res *failoverResult) recordGap(from, to, killedAt time.Duration) {
	switch gap := toMillis(to - from); {
	case to <= killedAt:
		res.GapBefore = max(res.GapBefore, gap)
	case from < killedAt+time.Second:
		res.GapFirst = max(res.GapFirst, gap)
	default:
		res.GapLater = max(res.GapLater, gap)
	}
}

func p99(latencies []time.Duration) float64 { return toMillis(aggregate.Quantile(latencies, 0.99)) }

func toMillis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
