package watch

import (
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// Lister lists the keys of the cluster.
type Lister interface {
	ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error)
	EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error)
}

// found is the answer to a question with a List. It goes as listsVersion and what encoding/gob makes
// of it, since keys and values are bytes; nodes that know nothing of lists answer in JSON.
type found struct {
	Page  unkai.Page
	Count unkai.Count
	Stats []byte
	// Wrong is why the question cannot be answered by anybody.
	Wrong string
}

const (
	listsVersion = 1
	// listFor is how long is waited for a page, whichever nodes are asked for it.
	listFor = 30 * time.Second
)

// find answers a question with a List.
func (s *Server) find(_ unkai.NodeID, body []byte) ([]byte, error) {
	var q question
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, err
	}
	if len(q.List.Only) > unkai.MaxOnly || slices.ContainsFunc(q.List.Prefixes, func(p []byte) bool { return len(p) > unkai.MaxKeyLen }) {
		return answerOf(&found{Wrong: fmt.Sprintf("a key can have at most %d bytes, and a listing at most %d ranges", unkai.MaxKeyLen, unkai.MaxOnly)})
	}
	lister := s.cfg.Lister()
	if lister == nil {
		return nil, errors.New("this node is starting or stopping; try another node")
	}
	ctx, cancel := context.WithTimeout(s.living, listFor)
	defer cancel()
	var a found
	var err error
	switch {
	case q.Stats:
		a.Stats, err = s.cfg.Stats(ctx)
	case q.Count:
		a.Count, err = lister.EstimateCount(ctx, q.List.Prefixes)
	default:
		a.Page, err = lister.ListPage(ctx, q.List)
	}
	switch {
	case errors.Is(err, unkai.ErrQuestion):
		a.Wrong = err.Error()
	case err != nil:
		return nil, err
	}
	return answerOf(&a)
}

func answerOf(a *found) ([]byte, error) {
	out := bytes.NewBuffer([]byte{listsVersion})
	if err := gob.NewEncoder(out).Encode(a); err != nil {
		return nil, fmt.Errorf("encode the listing: %w", err)
	}
	return out.Bytes(), nil
}

// ListPage is a page of a list that a node has made.
func (f *Watcher) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	a, err := f.list(ctx, question{List: q})
	return a.Page, err
}

// EstimateCount is how many keys there are, as a node has counted them.
func (f *Watcher) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	a, err := f.list(ctx, question{List: &unkai.List{Prefixes: prefixes}, Count: true})
	return a.Count, err
}

// Stats returns what ServerConfig.Stats returns on a node. A node of an earlier release returns
// no statistics, and a count of all keys instead.
func (f *Watcher) Stats(ctx context.Context) ([]byte, unkai.Count, error) {
	a, err := f.list(ctx, question{List: &unkai.List{}, Count: true, Stats: true})
	return a.Stats, a.Count, err
}

// list asks one node after the other until one can say.
func (f *Watcher) list(ctx context.Context, q question) (a found, err error) {
	text, err := json.Marshal(q)
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, listFor)
	defer cancel()
	err = errNobody
	for id := range f.known() {
		if !f.cfg.Network.IsAlive(id) {
			continue
		}
		var reply []byte
		if reply, err = peer.CallSyncWithTimeout(ctx, listFor, f.cfg.Network, id, peer.MsgWatch, text); err != nil {
			if ctx.Err() != nil {
				return a, err
			}
			continue
		}
		if len(reply) == 0 || reply[0] != listsVersion {
			err = fmt.Errorf("node %v runs an earlier release that cannot list keys for gateways", id)
			continue
		}
		if err = gob.NewDecoder(bytes.NewReader(reply[1:])).Decode(&a); err != nil {
			return found{}, fmt.Errorf("node %v: %w", id, err)
		}
		if a.Wrong != "" {
			return found{}, wrong(a.Wrong)
		}
		return a, nil
	}
	return a, err
}

var errNobody = errors.New("no node of the cluster is reachable; try again")

// wrong is what a node says of a question that nobody can answer.
type wrong string

func (w wrong) Error() string   { return string(w) }
func (w wrong) Is(e error) bool { return e == unkai.ErrQuestion }
