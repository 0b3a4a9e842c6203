package membership

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// questions are those between nodes that are not about data: JSON objects with one key,
// the name of the question. The answer has the same key.
type questions struct {
	limited *peer.LimitedHandler
	joins   chan struct{} // holds one for each node that waits to be let in
	answers map[string]answer
}

// maxJoins is how many nodes may wait at once to be let in, which takes a topology: more than there
// are in a large cluster that is started again.
const maxJoins = 1024

// Serve implements peer.Handler. Who asks to be let in keeps nobody else waiting.
func (q *questions) Serve(r *peer.Request) {
	if !bytes.HasPrefix(r.Body, []byte(`{"`+joinName+`":`)) {
		q.limited.Serve(r)
		return
	}
	select {
	case q.joins <- struct{}{}:
		go func() {
			defer func() { <-q.joins }()
			reply, err := q.answer(r.From, r.Body)
			if err != nil {
				r.Reject(err.Error())
				return
			}
			r.Respond(reply)
		}()
	default:
		r.Reject("too many join requests, or this node is stopping; try again")
	}
}

// close waits for the answers that are being made, and lets none begin.
func (q *questions) close() {
	q.limited.Close()
	for range cap(q.joins) {
		q.joins <- struct{}{}
	}
}

type answer func(from unkai.NodeID, question json.RawMessage) (any, error)

// Handle has the questions of a name answered by f. It is used before the network starts.
func (m *Membership) Handle(name string, f func(from unkai.NodeID, question json.RawMessage) (any, error)) {
	if m.questions.answers == nil {
		m.questions.answers = map[string]answer{}
	}
	m.questions.answers[name] = f
}

func (q *questions) answer(from unkai.NodeID, text []byte) ([]byte, error) {
	var asked map[string]json.RawMessage
	if err := json.Unmarshal(text, &asked); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	for name, question := range asked {
		f := q.answers[name]
		if f == nil {
			continue
		}
		a, err := f(from, question)
		if err != nil {
			return nil, err
		}
		return json.Marshal(map[string]any{name: a})
	}
	return nil, errors.New("unknown request")
}

// errNoAnswer is of a node that knows no such question, or has nothing to say to it.
var errNoAnswer = errors.New("empty response")

// Call asks another node the question of a name, and waits for the answer.
func (m *Membership) Call(ctx context.Context, to unkai.NodeID, name string, question, answer any) error {
	text, err := json.Marshal(map[string]any{name: question})
	if err != nil {
		return fmt.Errorf("encode a request to node %v: %w", to, err)
	}
	reply, err := peer.CallSync(ctx, &m.network, to, peer.MsgControl, text)
	if err != nil {
		return err
	}
	var answers map[string]json.RawMessage
	if err := json.Unmarshal(reply, &answers); err != nil {
		return fmt.Errorf("node %v: %w", to, err)
	}
	if a := answers[name]; len(a) == 0 || string(a) == "null" {
		return fmt.Errorf("node %v: %w", to, errNoAnswer)
	}
	if err := json.Unmarshal(answers[name], answer); err != nil {
		return fmt.Errorf("node %v: %w", to, err)
	}
	return nil
}

// sleep waits, and reports whether ctx has not ended meanwhile.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
