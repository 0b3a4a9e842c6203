package system

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/load"
)

// A bulk load keeps this many pipelines of this many sets in flight.
const (
	bulkConns = 8
	bulkDepth = 64
)

// bulkTimeout outlasts the write stalls of an LSM tree whose compactions are behind.
const bulkTimeout = 10 * time.Minute

// BulkLoad sends set(key) for each key in [from, to) in Redis pipelines, as an import does. Each set
// must have a TTL. BulkLoad stops at the first error. Its result has no latencies.
func (s *Server) BulkLoad(ctx context.Context, from, to int, set func(key int) load.Request) (r Result, err error) {
	var claimed atomic.Int64
	sendPipelines := func(ctx context.Context, node int) error {
		options := redisOptions(s.Addrs[node])
		options.ConnWriteTimeout = bulkTimeout
		c, err := rueidis.NewClient(options)
		if err != nil {
			return err
		}
		defer c.Close()
		for {
			first := from + int(claimed.Add(bulkDepth)) - bulkDepth
			if first >= to {
				return nil
			}
			if err := s.sendPipeline(ctx, c, first, min(first+bulkDepth, to), set); err != nil {
				return s.appendLogs(err)
			}
		}
	}
	r.Succeeded = to - from
	r.Used, err = s.measureUsage(func() error {
		start := time.Now()
		defer func() { r.Elapsed = time.Since(start) }()
		g, ctx := errgroup.WithContext(ctx)
		for conn := range bulkConns {
			g.Go(func() error { return sendPipelines(ctx, conn%s.Nodes) })
		}
		return g.Wait()
	})
	return r, err
}

func (s *Server) sendPipeline(ctx context.Context, c rueidis.Client, from, to int, set func(key int) load.Request) error {
	var commands []rueidis.Completed
	// Kvrocks fsyncs each command of a pipeline separately, unless they form a transaction.
	isTransaction := s.Kind == Kvrocks
	if isTransaction {
		commands = append(commands, c.B().Multi().Build())
	}
	for key := from; key < to; key++ {
		r := set(key)
		name, value := r.KeyAndValue()
		commands = append(commands, c.B().Set().Key(name).Value(rueidis.BinaryString(value)).ExSeconds(int64(r.TTL)).Build())
	}
	if isTransaction {
		commands = append(commands, c.B().Exec().Build())
	}
	for _, response := range c.DoMulti(ctx, commands...) {
		if err := response.Error(); err != nil {
			return err
		}
	}
	return nil
}
