package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

const (
	smallClients = 20
	smallRate    = 500 // Requests per second of all small clients
	smallKeys    = 5000

	bulkValueLen = 100_000
	bulkDepth    = 16  // Sets per pipeline
	bulkKeys     = 640 // Per connection
)

var smallSet = load.Request{Op: load.Set, Size: 1000}

// fairnessRound holds one round's p99 of small requests in milliseconds, and its large sets per second.
type fairnessRound struct {
	p99Alone, p99Together   float64
	rateAlone, rateTogether float64
}

// measureFairness measures how much small requests and pipelines of large sets slow each other down.
func (b *benchmark) measureFairness(ctx context.Context) error {
	if _, err := b.env.Fill(ctx, 0, smallKeys, smallSet.WithKey); err != nil {
		return err
	}
	rounds := map[string][]fairnessRound{}
	for _, s := range harness.Alternate("fairness", b.Rounds, b.servers) {
		r, err := b.runFairnessRound(ctx, s)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		rounds[s.Name] = append(rounds[s.Name], r)
	}
	addRow := func(name string, metric func(fairnessRound) float64) {
		b.addRow(name, func(build string) sample.Values { return aggregate.Collect(rounds[build], metric) })
	}
	addRow("Three nodes, p99 of 500 requests of 1 kB per second (ms)", func(r fairnessRound) float64 { return r.p99Alone })
	addRow("The same beside three pipelines of 100 kB sets (ms)", func(r fairnessRound) float64 { return r.p99Together })
	addRow("Those pipelines alone, sets per second", func(r fairnessRound) float64 { return r.rateAlone })
	addRow("The same beside the small requests", func(r fairnessRound) float64 { return r.rateTogether })
	return nil
}

func (b *benchmark) runFairnessRound(ctx context.Context, s *system.Server) (r fairnessRound, err error) {
	if r.p99Alone, err = sendSmallRequests(ctx, s, b.Duration); err != nil {
		return r, err
	}
	var bulk errgroup.Group
	bulk.Go(func() (err error) {
		r.rateTogether, err = sendLargeSets(s, b.Duration)
		return err
	})
	r.p99Together, err = sendSmallRequests(ctx, s, b.Duration)
	if err = errors.Join(err, bulk.Wait()); err != nil {
		return r, err
	}
	// The nodes limit bulk writes for a second after the last small request, so that second is not measured.
	if _, err = sendLargeSets(s, time.Second); err != nil {
		return r, err
	}
	if r.rateAlone, err = sendLargeSets(s, b.Duration); err != nil {
		return r, err
	}
	_, err = s.WaitUntilIdle(ctx)
	return r, err
}

// sendSmallRequests alternates gets and sets at fixed times, and returns their p99 in milliseconds.
func sendSmallRequests(ctx context.Context, s *system.Server, d time.Duration) (float64, error) {
	const interval = time.Second / smallRate
	r, err := s.Measure(ctx, smallClients, func(client int, send func(load.Request) bool) {
		start, sent := time.Now(), 0
		load.Random(smallSet, smallKeys)(client, func(r load.Request) bool {
			time.Sleep(time.Until(start.Add(time.Duration(sent*smallClients+client) * interval)))
			sent++
			if (sent+client)%2 == 0 {
				r.Op = load.Get
			}
			return send(r)
		})
	}, d)
	return r.P99.Seconds() * 1000, err
}

// sendLargeSets pipelines sets to each node, and returns their rate.
func sendLargeSets(s *system.Server, d time.Duration) (float64, error) {
	var stored atomic.Int64
	var writers errgroup.Group
	start := time.Now()
	for _, addr := range s.Addrs {
		writers.Go(func() error { return pipelineSets(addr, start.Add(d), &stored) })
	}
	err := writers.Wait()
	return float64(stored.Load()) / time.Since(start).Seconds(), err
}

// pipelineSets writes the protocol itself, because gomemcache does not pipeline.
func pipelineSets(addr string, end time.Time, stored *atomic.Int64) error {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(end.Add(time.Minute)); err != nil {
		return err
	}
	values, replies := make([]byte, bulkDepth*bulkValueLen), bufio.NewReader(c)
	_, _ = rand.Read(values) // It cannot fail
	var requests []byte
	for first := 0; time.Now().Before(end); first = (first + bulkDepth) % bulkKeys {
		requests = requests[:0]
		for i := range bulkDepth {
			requests = fmt.Appendf(requests, "set %s:%d 0 0 %d\r\n", addr, first+i, bulkValueLen)
			requests = append(requests, values[i*bulkValueLen:][:bulkValueLen]...)
			requests = append(requests, "\r\n"...)
		}
		if _, err := c.Write(requests); err != nil {
			return err
		}
		for range bulkDepth {
			if reply, err := replies.ReadString('\n'); reply != "STORED\r\n" {
				return errors.Join(fmt.Errorf("a large set got the reply %q", reply), err)
			}
			stored.Add(1)
		}
	}
	return nil
}
