package hold

import (
	"math/bits"
	"testing"

	"unkai/internal/test/testenv"
)

// This file explores every schedule of an abstract model of holds. A pipeline writes a record and then a pointer. A
// reader reads the pointer from two of its three replicas, and then reads the record. Any message may be late or
// lost. The entry node may die, the lease may end, and the record's write may end in doubt and take effect later.
// Another coordinator may copy the pointer to a replica, and any replica may restart.
//
// The model has no clock. Once minLease has passed, a wait may break the hold at any time, which covers a longer lease,
// a paused replica and the maximum age. A repeated wait or release is a late message.

// replicaSet has one bit for each replica of the pointer.
type replicaSet uint8

func (s replicaSet) isQuorum() bool { return bits.OnesCount8(uint8(s)) >= 2 }

const (
	entryPlaces = iota
	entryWrites
	entryChecks
	entryRepliedOK
	entryFailed // The client has an error, or has lost its connection
)

const (
	readerReads = iota
	readerWaits
	readerHasPointer
	readerFoundRecord
	readerMissedRecord
)

type modelState struct {
	entry, reader int8
	hasRecord     bool // The first write has taken effect
	isExpired     bool // minLease has passed
	isSent        bool // The entry node has sent the writes
	isReleased    bool // It has sent the release
	isMarked      bool // A response to the read has reported a hold
	restarts      int8

	received  replicaSet // Have received the hold
	placed    replicaSet // Have acknowledged it before the writes began
	holding   replicaSet
	restarted replicaSet // Hold every key until the lease ends
	intact    replicaSet // Still had the hold at its release
	pointer   replicaSet // Have the second write
	read      replicaSet // Have returned it to the reader
	passed    replicaSet // Have ended the reader's wait
}

// modelFlaw removes one part of the design.
type modelFlaw string

const (
	noFlaw          modelFlaw = ""
	writesEarly     modelFlaw = "the writes start before a quorum has the hold"
	skipsCheck      modelFlaw = "a hold ends silently with its lease"
	waitsForOne     modelFlaw = "the reader waits for one replica"
	restartForgets  modelFlaw = "a restarted replica holds nothing"
	countsLateHolds modelFlaw = "the check counts a replica that got the hold after the writes began"
	neverExpires    modelFlaw = "only a release ends a hold"
)

// successors returns the states that one step leads to.
func (s modelState) successors(flaw modelFlaw) (all []modelState) {
	step := func(isEnabled bool, change func(*modelState)) {
		next := s
		change(&next)
		if isEnabled && next != s {
			all = append(all, next)
		}
	}
	step(true, func(n *modelState) { n.isExpired, n.restarted = true, 0 })
	step(s.isSent, func(n *modelState) { n.hasRecord = true })

	step(s.entry == entryPlaces && (s.placed.isQuorum() || flaw == writesEarly), func(n *modelState) {
		n.entry, n.isSent = entryWrites, true
	})
	step(s.entry == entryWrites && s.hasRecord, func(n *modelState) {
		n.entry, n.isReleased = entryRepliedOK, true
		if s.isExpired && flaw != skipsCheck {
			n.entry = entryChecks
		}
	})
	step(s.entry == entryChecks && (s.intact&s.placed).isQuorum(), func(n *modelState) { n.entry = entryRepliedOK })
	step(s.entry < entryRepliedOK, func(n *modelState) { n.entry = entryFailed })                   // It dies
	step(s.entry == entryWrites, func(n *modelState) { n.entry, n.isReleased = entryFailed, true }) // In doubt

	step(s.reader == readerReads && s.read.isQuorum(), func(n *modelState) {
		n.reader = readerHasPointer
		if s.isMarked {
			n.reader = readerWaits
		}
	})
	hasWaited := s.passed.isQuorum() || (flaw == waitsForOne && s.passed != 0)
	step(s.reader == readerWaits && hasWaited, func(n *modelState) { n.reader = readerHasPointer })
	step(s.reader == readerHasPointer, func(n *modelState) {
		n.reader = readerMissedRecord
		if s.hasRecord {
			n.reader = readerFoundRecord
		}
	})

	for _, r := range []replicaSet{1, 2, 4} {
		isHeld := (s.holding|s.restarted)&r != 0
		step(s.received&r == 0, func(n *modelState) {
			n.received |= r
			n.holding |= r
			if s.entry == entryPlaces || flaw == countsLateHolds {
				n.placed |= r
			}
		})
		step(s.isSent, func(n *modelState) { n.pointer |= r }) // From any coordinator, or by repair
		step(s.isReleased, func(n *modelState) {
			n.intact |= s.holding & r
			n.holding &^= r
		})
		step(s.restarts < 2, func(n *modelState) {
			n.restarts++
			n.holding &^= r
			if !s.isExpired && flaw != restartForgets {
				n.restarted |= r
			}
		})
		step(s.reader == readerReads && s.pointer&^s.read&r != 0, func(n *modelState) {
			n.read |= r
			n.isMarked = s.isMarked || isHeld
		})
		mayBreak := s.isExpired && flaw != neverExpires
		step(s.reader == readerWaits && (!isHeld || mayBreak), func(n *modelState) {
			n.holding &^= r
			n.passed |= r
		})
	}
	return all
}

// exploreModel returns the first fault that it finds, or "".
func exploreModel(flaw modelFlaw) (fault string, states int) {
	seen := map[modelState]bool{{}: true}
	for stack := []modelState{{}}; len(stack) > 0; {
		s := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		successors := s.successors(flaw)
		switch {
		case s.entry == entryRepliedOK && s.reader == readerMissedRecord:
			return "missed record", len(seen)
		case len(successors) == 0 && s.reader < readerFoundRecord && s.isSent:
			return "stuck reader", len(seen)
		}
		for _, next := range successors {
			if !seen[next] {
				seen[next] = true
				stack = append(stack, next)
			}
		}
	}
	return "", len(seen)
}

func TestModelKeepsOrder(t *testing.T) {
	testenv.SkipIfShort(t)
	fault, states := exploreModel(noFlaw)
	if fault != "" {
		t.Errorf("the model has a %s", fault)
	}
	t.Logf("explored %d states", states)
}

func TestModelNeedsEveryPart(t *testing.T) {
	for flaw, want := range map[modelFlaw]string{
		writesEarly:     "missed record",
		skipsCheck:      "missed record",
		waitsForOne:     "missed record",
		restartForgets:  "missed record",
		countsLateHolds: "missed record",
		neverExpires:    "stuck reader",
	} {
		if fault, _ := exploreModel(flaw); fault != want {
			t.Errorf("if %s: got the fault %q, want %q", flaw, fault, want)
		}
	}
}
