package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

// pipelineLoad is a closed loop of writes to random keys. A request is its two parts around the number of a key.
type pipelineLoad struct {
	name          string
	before, after string
	reply         string // The start of a successful reply, which is one line
	conns, depth  int
}

// pipelineRound holds one round's writes per second, and the CPU time of each in microseconds.
type pipelineRound struct{ rate, cpu float64 }

// measurePipelines measures the throughput of pipelined writes, and of clients that wait for each reply.
func (b *benchmark) measurePipelines(ctx context.Context) error {
	l := pipelineLoad{name: "set", before: "set k", after: " 0 0 100\r\n" + strings.Repeat("x", 100) + "\r\n",
		reply: "STORED"}
	if b.servers[0].Kind == system.UnkaiRedis {
		l = pipelineLoad{name: "INCR", before: "INCR k", after: "\r\n", reply: ":"}
	}
	cluster := "One node"
	if b.servers[0].Nodes > 1 {
		cluster = "Three nodes"
	}
	for _, shape := range [][2]int{{1, 100}, {12, 100}, {12, 16}, {12, 2}, {12, 1}} {
		l.conns, l.depth = shape[0], shape[1]
		name := fmt.Sprintf("%s, %s, %d connections, depth %d", cluster, l.name, l.conns, l.depth)
		rounds := map[string][]pipelineRound{}
		for _, s := range harness.Alternate(name, b.Rounds, b.servers) {
			r, err := l.run(ctx, s, b.Keys, b.Duration)
			if err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
			}
			rounds[s.Name] = append(rounds[s.Name], r)
		}
		b.addRow(name+", writes per second", func(build string) sample.Values {
			return aggregate.Collect(rounds[build], func(r pipelineRound) float64 { return r.rate })
		})
		b.addRow("The same, CPU per write (µs)", func(build string) sample.Values {
			return aggregate.Collect(rounds[build], func(r pipelineRound) float64 { return r.cpu })
		})
	}
	return nil
}

func (l pipelineLoad) run(ctx context.Context, s *system.Server, keys int, d time.Duration) (pipelineRound, error) {
	before, err := s.Usage()
	if err != nil {
		return pipelineRound{}, err
	}
	var written atomic.Int64
	var writers errgroup.Group
	start := time.Now()
	for i := range l.conns {
		writers.Go(func() error { return l.send(ctx, s.Addrs[i%len(s.Addrs)], keys, start.Add(d), &written) })
	}
	if err := writers.Wait(); err != nil {
		return pipelineRound{}, err
	}
	n, elapsed := float64(written.Load()), time.Since(start)
	after, err := s.Usage()
	return pipelineRound{n / elapsed.Seconds(), float64((after.CPU - before.CPU).Microseconds()) / n}, err
}

func (l pipelineLoad) send(ctx context.Context, addr string, keys int, end time.Time, written *atomic.Int64) error {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(end.Add(time.Minute)); err != nil {
		return err
	}
	replies := bufio.NewReader(c)
	var requests []byte
	for ctx.Err() == nil && time.Now().Before(end) {
		requests = requests[:0]
		for range l.depth {
			requests = append(requests, l.before...)
			requests = strconv.AppendInt(requests, int64(rand.IntN(keys)), 10)
			requests = append(requests, l.after...)
		}
		if _, err := c.Write(requests); err != nil {
			return err
		}
		for range l.depth {
			if reply, err := replies.ReadString('\n'); !strings.HasPrefix(reply, l.reply) {
				return errors.Join(fmt.Errorf("a write got the reply %q", reply), err)
			}
		}
		written.Add(int64(l.depth))
	}
	return ctx.Err()
}
