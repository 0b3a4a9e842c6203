package redis

import (
	"bytes"
	"errors"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/hold"
)

// The procedures of a stage can take several batches, and some run in queues. The router therefore cannot order them,
// and this file uses package hold itself. The batches are kv.CallerOrdered or CallerHolding, so no queue waits for
// a hold, whose owner may be waiting for that queue.

// maxHeldScripts is the number of writing scripts at which a stage with several records ends. A hold lasts until its
// last script has run, and the time of a script is known only afterwards.
const maxHeldScripts = 16

var errNotHeld = errors.New("the keys of the pipeline could not be held")

// stageHold is the hold on the procedures of a stage. It is placed just before the first of them starts.
type stageHold struct {
	s          *Server
	procedures []*procedure
	hold       *hold.Hold // Nil until it is placed
	err        error      // If set, no procedure may start
}

// newStageHold returns nil unless the procedures write several records.
func (s *Server) newStageHold(procedures []*procedure) *stageHold {
	if len(procedures) == 1 || s.frontConfig.Holds == nil {
		return nil
	}
	first := slices.IndexFunc(procedures, (*procedure).mayWrite)
	writesAnother := func(proc *procedure) bool {
		return !bytes.Equal(proc.key, procedures[first].key) && proc.mayWrite()
	}
	if first < 0 || !slices.ContainsFunc(procedures, writesAnother) {
		return nil
	}
	return &stageHold{s: s, procedures: procedures}
}

// place places the hold unless it is nil or already placed. It returns an error if the procedures must not start.
func (h *stageHold) place() error {
	if h == nil {
		return nil
	}
	if h.hold != nil {
		return h.err
	}
	top := h.s.Topology()
	keys := make([]hold.Key, 0, len(h.procedures))
	for _, proc := range h.procedures {
		if proc.mayWrite() {
			keys = append(keys, hold.Locate(top, h.s.clusterKey(proc.key), new(kv.Placement)))
		}
	}
	var held int
	h.hold, held = h.s.frontConfig.Holds.Place(top, keys)
	if held < len(keys) {
		h.err = errNotHeld
	}
	for _, proc := range h.procedures {
		proc.isHolding = true
	}
	return h.err
}

func (h *stageHold) hasFailed() bool { return h != nil && h.err != nil }

// release ends the hold, if it was placed. If the hold broke before that, another client may have seen the writes out
// of order, so they are reported as in doubt.
func (h *stageHold) release() {
	if h == nil || h.hold == nil {
		return
	}
	isIntact := h.hold.Release()
	for _, proc := range h.procedures {
		proc.isHolding = false
		if proc.hold == h.hold.Tag() { // Only this hold has delayed the reply, so nothing is left to wait for
			proc.hold = 0
		}
		if !isIntact && proc.wrote && proc.err == nil {
			proc.loseReply(hold.ErrBroken)
		}
	}
}

// runInOrder runs the procedures of a stage so that their writes become visible in order. It returns when their
// replies may be sent. While no hold can be placed, it runs them one at a time.
func (s *Server) runInOrder(sender kv.BatchSender, procedures []*procedure) {
	for rest := procedures; len(rest) > 0; rest = rest[1:] {
		h := s.newStageHold(rest)
		s.runProcedures(sender, rest, h)
		h.release()
		if !h.hasFailed() {
			break
		}
		// The hold has failed, so no procedure has had an effect. Run the first alone, and try a hold on the others.
		for _, proc := range rest {
			proc.outcome = outcome{}
		}
		s.runProcedures(sender, rest[:1], nil)
	}
	s.awaitHolds(procedures)
}

// awaitHolds waits for the pipelines whose writes the procedures may have seen.
func (s *Server) awaitHolds(procedures []*procedure) {
	var waiting []*procedure
	for _, proc := range procedures {
		if proc.hold != 0 && proc.err == nil {
			waiting = append(waiting, proc)
		}
	}
	if len(waiting) == 0 {
		return
	}
	top := s.Topology()
	keys := make([]hold.Key, len(waiting))
	for i, proc := range waiting {
		keys[i] = hold.Locate(top, s.clusterKey(proc.key), new(kv.Placement))
	}
	s.frontConfig.Holds.Await(top, keys, func(i int) { waiting[i].loseReply(hold.ErrHeld) })
}
