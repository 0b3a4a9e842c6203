package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/test/redistest"
	"unkai/internal/tools/lincheck/checktest"
)

// With Config.Pipelines, clients check the order on a connection. A writer pipelines a change of a record, and then the
// same change of a pointer. A reader that sees the pointer's change must then see that of the record, unless that write
// has failed.
//
// Each pipeline also begins and ends with two keys that all writers share, in either order. The pipelines therefore
// cross, and reveal each other's writes. A deadlock would end in an error that no fault explains.

const (
	numPipelineWriters = 4
	readersPerPipeline = 2
	readerPause        = 2 * time.Millisecond

	setScript    = "redis.call('set',KEYS[1],1)"
	deleteScript = "redis.call('del',KEYS[1])"
	existsScript = "return(redis.call('exists',KEYS[1]))"
)

// These requests use $k for their key. A pipeline repeats one of them, so that its writes overlap.
var (
	plainCreations = []string{"SET $k 1", "set $k 0 0 1\r\n1", "add $k 0 0 1\r\n1"}
	creations      = append([]string{"INCR $k", "SET $k 1 NX", "EVAL " + setScript + " 1 $k"}, plainCreations...)
	plainDeletions = []string{"DEL $k", "delete $k"}
	deletions      = append([]string{"GETDEL $k", "EVAL " + deleteScript + " 1 $k"}, plainDeletions...)

	// Each of these requests reveals whether its key exists, and has the given reply if it does not.
	plainProbes = []exchange{{"GET $k", "$nil"}, {"EXISTS $k", ":0"}, {"mg $k", "EN"}, {"touch $k 0", "NOT_FOUND"}}
	probes      = append([]exchange{
		{"STRLEN $k", ":0"},
		{"SET $k 1 XX", "$nil"},
		{"EVAL " + existsScript + " 1 $k", ":0"},
		{"EVAL_RO " + existsScript + " 1 $k", ":0"},
		{"incr $k 1", "NOT_FOUND"},
	}, plainProbes...)
)

// orderedPair is a record and its pointer.
type orderedPair struct {
	prefix          string // Of its namespace
	record, pointer string
}

func (p orderedPair) pick(r *rand.Rand, plain, all []string) string {
	if p.prefix == cartPrefix {
		all = plain
	}
	return all[r.IntN(len(all))]
}

func (sim *Simulation) runPipelineWriter(ctx context.Context, number int) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+11000))
	prefixes := []string{""}
	if sim.cfg.Groups {
		prefixes = append(prefixes, groupNamespace)
	}
	if sim.cfg.EventualW > 0 && sim.cfg.NoFaults {
		prefixes = append(prefixes, cartPrefix)
	}
	for i := 0; waitForTurn(ctx, r, sim.cfg.ClientPause); i++ {
		p := orderedPair{prefix: prefixes[r.IntN(len(prefixes))]}
		p.record = fmt.Sprintf("%s{record%d.%d}", p.prefix, number, i)
		p.pointer = fmt.Sprintf("%s{pointer%d.%d}", p.prefix, number, i)
		if sim.changePair(r, p, p.pick(r, plainCreations, creations), true /* exists */) {
			sim.changePair(r, p, p.pick(r, plainDeletions, deletions), false /* exists */)
		}
	}
}

// changePair runs a pipeline beside its readers, and reports whether all its requests have succeeded.
func (sim *Simulation) changePair(r *rand.Rand, p orderedPair, request string, exists bool) bool {
	keys := []string{p.prefix + "{x}", p.record, p.pointer, p.prefix + "{y}"}
	if r.IntN(2) == 0 {
		keys[0], keys[3] = keys[3], keys[0]
	}
	ctx, stopReaders := context.WithCancel(context.Background())
	var readers sync.WaitGroup
	var wasMissed atomic.Bool
	for range readersPerPipeline {
		readerRand := rand.New(rand.NewPCG(r.Uint64(), 0))
		readers.Go(func() {
			if sim.missesRecord(ctx, readerRand, p, exists) {
				wasMissed.Store(true)
			}
		})
	}
	replies := sim.sendToKeys(r, request, keys...)
	stopReaders()
	readers.Wait()
	if replies == nil {
		return false
	}
	if wasMissed.Load() && !checktest.IsFailure(replies[1]) {
		sim.fail(fmt.Errorf("a client saw %q on %s, but then not on %s; the replies were %q",
			request, p.pointer, p.record, replies))
	}
	return !slices.ContainsFunc(replies, checktest.IsFailure)
}

// missesRecord waits until the pointer has changed, and reports whether the record is then unchanged.
func (sim *Simulation) missesRecord(ctx context.Context, r *rand.Rand, p orderedPair, exists bool) bool {
	candidates := probes
	if p.prefix == cartPrefix {
		candidates = plainProbes
	}
	probe := func(key string) (hasChanged, ok bool) {
		e := candidates[r.IntN(len(candidates))]
		replies := sim.sendToKeys(r, e.requests, key)
		if replies == nil || checktest.IsFailure(replies[0]) {
			return false, false
		}
		return (replies[0] != e.replies) == exists, true
	}
	for pause := readerPause; waitForTurn(ctx, r, pause); pause += readerPause {
		if hasChanged, _ := probe(p.pointer); hasChanged {
			sim.countAction("pointer seen")
			hasChanged, ok := probe(p.record)
			return ok && !hasChanged
		}
	}
	return false
}

// sendToKeys pipelines a request for each key to a random node or gateway. It returns nil if the port refuses the
// connection. A failed request fails the simulation unless an injected fault at one of the keys explains it.
func (sim *Simulation) sendToKeys(r *rand.Rand, template string, keys ...string) (replies []string) {
	start := time.Now()
	p := sim.hosts[r.IntN(len(sim.hosts))].ports.Load()
	if p == nil || p.crashed.Load() || r.IntN(3) == 0 {
		p = sim.gatewayPorts[r.IntN(len(sim.gatewayPorts))]
	}
	port := p.redis
	if redistest.IsMemcached(template) {
		port = p.memcache
	}
	var pipeline []byte
	for _, key := range keys {
		if line := strings.ReplaceAll(template, "$k", key); port == p.memcache {
			pipeline = append(pipeline, line+"\r\n"...)
		} else {
			pipeline = append(pipeline, redistest.Encode(strings.Fields(line))...)
		}
	}
	conn := port.dial()
	if conn == nil {
		return nil
	}
	defer conn.Close()
	client := redistest.Wrap(conn)
	_, _ = conn.Write(pipeline) // The reads fail too
	for range keys {
		reply := client.Receive()
		if p.crashed.Load() {
			reply = "!" + errCrashed.Error()
		}
		replies = append(replies, reply)
	}
	sim.logf("pipeline at host %d: %q: %q", p.host.number, pipeline, replies)
	if slices.ContainsFunc(replies, checktest.IsFailure) {
		req := request{host: p.host, start: start}
		sim.runOnBus(0, "find key", func() {
			for i := 0; i < len(keys) && (i == 0 || !sim.hasCause(req)); i++ {
				req.key = keys[i]
			}
		})
		sim.requireCause(req, fmt.Sprintf("%q: %q", pipeline, replies))
	}
	return replies
}
