package manager

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
)

// What managers ask each other.
const (
	prepare = "prepare" // promise a ballot of the epoch after Base
	accept  = "accept"  // accept Value at a ballot of that epoch
	tell    = "tell"    // this topology was decided
	fetch   = "fetch"   // which topology do you know?
)

// question is what one manager asks another, in JSON: there are few of them.
type question struct {
	Action string       `json:"do"`
	Epoch  unkai.Epoch  `json:"epoch,omitempty"` // the one to be decided
	Ballot paxos.Ballot `json:"ballot"`
	Value  []byte       `json:"value,omitempty"`
	// KnownVersion is which topology the asker knows; the decided one before Epoch.
	KnownVersion version `json:"known"`
	// Update are for who has said that it does not know that, or of what was decided.
	Update *update `json:"news,omitempty"`
	// ForwardTo are those whom it is to tell of the news.
	ForwardTo []unkai.NodeID `json:"pass,omitempty"`
}

// answer is what the other says. News are what the asker does not know. Lacks is what
// the other knows where it has to be told more before it can answer.
type answer struct {
	OK              bool        `json:"ok"`
	State           paxos.State `json:"state"`
	Update          *update     `json:"news,omitempty"`
	NeedsUpdateFrom *version    `json:"lacks,omitempty"`
	// Forwarded says that it tells those in Pass. Earlier releases do not.
	Forwarded bool   `json:"passes,omitempty"`
	Error     string `json:"error,omitempty"`
}

// Serve answers a question of another node's manager. What it agrees to is
// durable before it answers.
func (m *Manager) Serve(_ unkai.NodeID, text []byte) []byte {
	var q question
	a := answer{}
	if err := json.Unmarshal(text, &q); err != nil {
		a.Error = "invalid request: " + err.Error()
	} else {
		a = m.answer(q)
	}
	out, err := json.Marshal(a)
	if err != nil {
		m.cfg.Log.Error("failed to encode a response to another manager", "err", err,
			"hint", "this is a bug in Unkai; report it with this log entry")
		return nil
	}
	return out
}

func (m *Manager) answer(q question) (a answer) {
	err := m.apply(q.Update)
	if err == nil {
		switch q.Action {
		case prepare, accept:
			a, err = m.vote(q)
		case tell:
			a.Forwarded = len(q.ForwardTo) > 0 && q.Update != nil && m.spread(q.ForwardTo, q.Update, m.current.Load())
		case fetch:
			m.mu.Lock()
			a.Update, err = m.updateFor(q.KnownVersion)
			m.mu.Unlock()
		default:
			err = fmt.Errorf("unknown request %q", q.Action)
		}
	}
	if errors.Is(err, errGap) {
		known := versionOf(m.current.Load())
		a.NeedsUpdateFrom = &known
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

var errStranger = errors.New("the node is not a manager in that epoch")

// promise makes a state durable, unless it is. The lock is held.
func (m *Manager) promise(next paxos.State) error {
	if m.stands && next.Epoch == m.state.Epoch && next.Promised == m.state.Promised && next.Accepted == m.state.Accepted {
		return nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = m.cfg.PaxosFile.Save(append(text, '\n'))
	}
	if err == nil || errors.Is(err, ErrUncertain) {
		m.state = next // in doubt it may be what stands after a restart; saying less is safe
		m.stands = err == nil
	}
	return err
}

// vote answers a question about the next epoch, if that is the one it is about.
func (m *Manager) vote(q question) (answer, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.ensurePersisted()
	if err != nil {
		return answer{}, err
	}
	t := m.current.Load()
	switch {
	case q.Epoch <= t.Epoch:
		n, err := m.updateFor(q.KnownVersion)
		return answer{Update: n}, err
	case q.Epoch != t.Epoch+1 || q.KnownVersion != versionOf(t):
		return answer{}, errGap
	case !slices.Contains(t.Managers, m.cfg.Self):
		return answer{}, errStranger
	}
	if q.Action == accept {
		// What is accepted may be chosen, and this manager may be who tells of it.
		if epoch, sum, err := topology.DeltaBase(q.Value); err == nil {
			if (version{epoch, sum}) != versionOf(t) {
				return answer{}, errGap
			}
			if _, err := t.ApplyDelta(q.Value); err != nil {
				return answer{}, fmt.Errorf("accept a change of the topology: %w", err)
			}
		}
	}
	was := m.state.ForEpoch(q.Epoch)
	next, ok := was.Prepare(q.Ballot)
	if q.Action == accept {
		next, ok = was.Accept(q.Ballot, q.Value)
	}
	if !ok {
		return answer{State: paxos.State{Promised: was.Promised}}, nil
	}
	if err := m.promise(next); err != nil {
		return answer{}, fmt.Errorf("persist the promise for the next topology: %w", err)
	}
	if q.Action == accept {
		return answer{OK: true}, nil
	}
	return answer{OK: true, State: was}, nil
}
