package redis

import (
	"errors"
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// The procedures of one record travel to its coordinator in one program. The coordinator's round runs it among the
// key's other operations, so it has no conflicts.
//
// Procedures that no round can run go to a local queue, which uses a read and a conditional write (queue.go).

// maxProgramBatch limits the encoded programs that a connection holds at a time, in bytes.
// Further programs wait for the next batch. A single larger procedure runs in a queue.
const maxProgramBatch = 256 << 10

// program holds the unfinished procedures of one record, in order.
type program struct {
	procedures []*procedure
	sent       int // The first procedures, which the operation in flight holds
}

// programBatch is the reusable memory of runProcedures.
type programBatch struct {
	kv.Batch
	programs []program
	encoded  []byte
	queued   []*procedure // For the key queues of this process
}

var programBatches = sync.Pool{New: func() any { return new(programBatch) }}

// runProcedures returns when all procedures have an outcome, or when h has failed and none has had an effect. h may be
// nil.
func (s *Server) runProcedures(sender kv.BatchSender, procedures []*procedure, h *stageHold) {
	b := programBatches.Get().(*programBatch)
	b.Sender = sender
	b.Order = kv.CallerOrdered
	if h != nil {
		// The hold is placed only when admission control lets the batch start, because other clients wait for it.
		b.OnAdmit = func() error {
			b.Order = kv.CallerHolding
			return h.place()
		}
	}
	b.groupByKey(procedures)
	b.programs = slices.DeleteFunc(b.programs, func(p program) bool {
		needsQueue := !s.canRunInRound(p.procedures)
		if needsQueue {
			b.queued = append(b.queued, p.procedures...)
		}
		return needsQueue
	})
	for len(b.programs) > 0 {
		s.sendPrograms(b)
	}
	if len(b.queued) > 0 && h.place() == nil {
		s.queues.run(sender, b.queued)
	}
	b.Sender = nil
	b.OnAdmit = nil
	b.queued = nil
	if cap(b.encoded)+cap(b.Values) <= maxProgramBatch {
		programBatches.Put(b)
	}
}

func (b *programBatch) groupByKey(procedures []*procedure) {
	if len(procedures) == 1 {
		b.programs = append(b.programs, program{procedures: procedures})
		return
	}
	indexes := map[string]int{}
	for _, proc := range procedures {
		i, ok := indexes[string(proc.key)]
		if !ok {
			i = len(b.programs)
			indexes[string(proc.key)] = i
			b.programs = append(b.programs, program{})
		}
		b.programs[i].procedures = append(b.programs[i].procedures, proc)
	}
}

// canRunInRound reports whether to send a key's procedures to its coordinator. Procedures that only read need no round.
func (s *Server) canRunInRound(procedures []*procedure) bool {
	top := s.Topology()
	place := top.LocateKey(s.clusterKey(procedures[0].key), new(kv.Placement))
	if place.IsEventual ||
		!slices.ContainsFunc(procedures, (*procedure).mayWrite) ||
		slices.ContainsFunc(procedures, (*procedure).isHuge) {
		return false
	}
	id := s.Peers.Load().KeyCoordinator(top, place)
	// A node without a Redis port refuses scripts. The refusal is remembered until that node restarts.
	bootID, ok := s.withoutScripts.Load(id)
	lacksScripts := ok && bootID == s.Network.BootID(id)
	return !lacksScripts || !slices.ContainsFunc(procedures, (*procedure).hasScript)
}

// sendPrograms runs one operation for each of the first programs, and removes those that have finished.
func (s *Server) sendPrograms(b *programBatch) {
	for i := 0; i < len(b.programs) && len(b.encoded)+i*freeBytes < maxProgramBatch; i++ {
		p, start := &b.programs[i], len(b.encoded)
		b.encoded, p.sent = appendProgram(b.encoded, p.procedures, s.frontConfig.MaxValueLen)
		op := b.Add()
		op.Kind = kv.Program
		addressRecord(op, p.procedures[0].key)
		op.Value = b.encoded[start:]
	}
	b.Stream(s.frontConfig.Handler.Do, func(first int) bool {
		for i := first; i < len(b.Results); i++ {
			s.finishProgram(b, &b.programs[i], &b.Results[i])
		}
		return true
	})
	b.programs = slices.DeleteFunc(b.programs, func(p program) bool { return len(p.procedures) == 0 })
	b.encoded = b.encoded[:0]
	clear(b.Ops)
	clear(b.Results)
	b.Reset()
}

// finishProgram handles the result of an operation. Procedures that have not run remain in p, or move to b.queued.
// After CannotRun or Failed, the program has had no effect, so it is safe to run again. After
// InDoubt it may have had one, so the sent procedures fail.
func (s *Server) finishProgram(b *programBatch, p *program, res *kv.Result) {
	sent := p.procedures[:p.sent]
	switch {
	case res.Status == kv.OK:
		p.procedures = p.procedures[s.readOutput(res, sent):]
	case res.Status == kv.CannotRun, lacksSpace(res):
		if id := res.NodeWithoutScripts; id != 0 {
			s.withoutScripts.Store(id, s.Network.BootID(id))
		}
		b.queued = append(b.queued, p.procedures...)
		p.procedures = nil
	default:
		failSent(sent, res)
		p.procedures = p.procedures[p.sent:]
	}
}

// lacksSpace reports whether a store or namespace has rejected the program's write. The queue then serves
// the reads before that write, and its commit shows a cache how much to evict.
func lacksSpace(res *kv.Result) bool {
	return res.Status == kv.Failed && errors.Is(res.Err, store.ErrFull)
}

// readOutput gives the first procedures their outcomes, and returns their number.
func (s *Server) readOutput(res *kv.Result, sent []*procedure) int {
	n, err := decodeOutcomes(res.Item.Value, sent)
	if err != nil {
		failSent(sent, &kv.Result{Status: kv.InDoubt, Err: err})
		return len(sent)
	}
	for _, proc := range sent[:n] {
		proc.logged = res.Noted // A node has already put the program into its slow log
		proc.hold = res.Hold
		// The reply is already in memory, so it is charged even if the account is full.
		proc.memory.bytes = sizeOf(proc.reply)
		proc.budget.Add(proc.memory.charged())
	}
	return n
}

func failSent(procedures []*procedure, res *kv.Result) {
	for _, proc := range procedures {
		proc.wrote = res.Status == kv.InDoubt && proc.mayWrite()
		proc.loseReply(res.Err)
		proc.logged = res.Noted
	}
}
