package redis

import (
	"errors"
	"slices"
	"sync"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
	"unkai/internal/store"
)

// The tasks of one key travel to its coordinator as one operation, a program. The coordinator's round runs
// it among the key's other operations, so it has no conflicts.

// maxProgramBatch limits the encoded programs that a connection holds at a time, in bytes.
const maxProgramBatch = 256 << 10

// program holds the unfinished tasks of one key, in order.
type program struct {
	tasks     []*task
	sent      int // The first tasks, which the operation in flight holds
	allowance int // See command.Run. Admission control counts it like the value of a write.
}

// programBatch is the reusable memory of runTasks.
type programBatch struct {
	unkai.Batch
	programs []program
	encoded  []byte
	queued   []*task // For the key queues of this process
}

var programBatches = sync.Pool{New: func() any { return new(programBatch) }}

// runTasks returns when all tasks have an outcome.
func (s *Server) runTasks(sender unkai.BatchSender, tasks []*task) {
	b := programBatches.Get().(*programBatch)
	b.Sender = sender
	b.groupByKey(tasks)
	b.programs = slices.DeleteFunc(b.programs, func(p program) bool {
		needsQueue := !s.canRunInRound(p.tasks)
		if needsQueue {
			b.queued = append(b.queued, p.tasks...)
		}
		return needsQueue
	})
	for len(b.programs) > 0 {
		s.sendPrograms(b)
	}
	if len(b.queued) > 0 {
		s.queues.run(sender, b.queued)
	}
	b.Sender = nil
	b.queued = nil
	if cap(b.encoded)+cap(b.Values) <= maxProgramBatch {
		programBatches.Put(b)
	}
}

func (b *programBatch) groupByKey(tasks []*task) {
	if len(tasks) == 1 {
		b.programs = append(b.programs, program{tasks: tasks})
		return
	}
	indexes := map[string]int{}
	for _, t := range tasks {
		i, ok := indexes[string(t.key)]
		if !ok {
			i = len(b.programs)
			indexes[string(t.key)] = i
			b.programs = append(b.programs, program{})
		}
		b.programs[i].tasks = append(b.programs[i].tasks, t)
	}
}

// canRunInRound reports whether to send a key's tasks to its coordinator. Tasks that only read need no round.
func (s *Server) canRunInRound(tasks []*task) bool {
	top := s.Topology()
	place := top.LocateKey(s.addKeyPrefix(tasks[0].key), new(unkai.Placement))
	if place.IsEventual || !slices.ContainsFunc(tasks, (*task).mayWrite) || slices.ContainsFunc(tasks, (*task).isHuge) {
		return false
	}
	id := top.Coordinator(place, func(id unkai.NodeID) bool { return id == s.Self || s.Network.IsAlive(id) })
	if bootID, ok := s.withoutScripts.Load(id); ok && bootID == s.Network.BootID(id) && slices.ContainsFunc(tasks, (*task).hasScript) {
		return false
	}
	return top.SupportsPrograms() || s.AcceptsPrograms(id)
}

// sendPrograms runs one operation for each of the first programs, and removes those that have finished.
func (s *Server) sendPrograms(b *programBatch) {
	bytes, replyBytes := 0, 0
	for i := 0; i < len(b.programs) && bytes < maxProgramBatch && int64(replyBytes) <= s.shared.Memory.Size()/4; i++ {
		p, start := &b.programs[i], len(b.encoded)
		b.encoded, p.sent = appendProgram(b.encoded, p.tasks, s.shared.MaxValueLen)
		op := b.Add()
		op.Kind = command.Run
		op.Key = p.tasks[0].key
		op.Value = b.encoded[start:]
		op.Delta = uint64(p.allowance)
		bytes += len(op.Value) + max(p.allowance, freeBytes)
		replyBytes += command.Allowance(op)
	}
	// A reply must not fail after its task has taken effect, so its memory is reserved first.
	if memory, n := b.programs[0].tasks[0].budget, frontend.ChargedBytes(replyBytes); memory.Acquire(n, s.shared.MaxBufferWait) {
		defer memory.Release(n)
	} else {
		b.Reject(frontend.ErrNoBufferMemory)
	}
	for len(b.Results) < len(b.Ops) {
		s.shared.Handler.Do(&b.Batch)
	}
	for i := range b.Results {
		s.finishProgram(b, &b.programs[i], &b.Results[i])
	}
	b.programs = slices.DeleteFunc(b.programs, func(p program) bool { return len(p.tasks) == 0 })
	b.encoded = b.encoded[:0]
	clear(b.Ops)
	clear(b.Results)
	b.Reset()
}

// finishProgram handles the result of an operation. Tasks that have not run remain in p, or move to b.queued.
func (s *Server) finishProgram(b *programBatch, p *program, res *unkai.Result) {
	sent := p.tasks[:p.sent]
	switch {
	case res.Status == unkai.OK:
		p.tasks = p.tasks[s.readOutput(res, sent):]
	case res.Status == unkai.TooLarge:
		p.allowance = res.Size
	case res.Status == unkai.NotStored, lacksSpace(res), s.isRejectedByEarlierRelease(res):
		if id := unkai.NodeID(res.Number); id != 0 {
			s.withoutScripts.Store(id, s.Network.BootID(id))
		}
		b.queued = append(b.queued, p.tasks...)
		p.tasks = nil
	default:
		failSent(sent, res)
		p.tasks = p.tasks[p.sent:]
	}
}

// lacksSpace reports whether a store or namespace has rejected the program's write. The queue then serves
// the reads before that write, and its commit shows a cache how much to evict.
func lacksSpace(res *unkai.Result) bool {
	return res.Status == unkai.Failed && errors.Is(res.Err, store.ErrFull)
}

// isRejectedByEarlierRelease reports whether a failover may have reached a node before 0.6.0, which knows
// no programs.
func (s *Server) isRejectedByEarlierRelease(res *unkai.Result) bool {
	return res.Status == unkai.Failed && !s.Topology().SupportsPrograms() && errors.As(res.Err, new(*peer.RemoteError))
}

// readOutput gives the first tasks their outcomes, and returns their number.
func (s *Server) readOutput(res *unkai.Result, sent []*task) int {
	n, err := decodeOutcomes(res.Item.Value, sent)
	if err != nil {
		failSent(sent, &unkai.Result{Status: unkai.InDoubt, Err: err})
		return len(sent)
	}
	for _, t := range sent[:n] {
		t.logged = res.Noted
		t.memory.bytes = sizeOf(t.reply)
		t.budget.Add(t.memory.charged())
	}
	return n
}

func failSent(tasks []*task, res *unkai.Result) {
	for _, t := range tasks {
		t.wrote = res.Status == unkai.InDoubt && t.mayWrite()
		t.loseReply(res.Err)
		t.logged = res.Noted
	}
}
