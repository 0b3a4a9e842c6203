package admin

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/access"
)

// withKeys answers with what is told of keys to who may monitor: a key that one may not read is
// hidden.
func (s *Server) withKeys(w http.ResponseWriter, r *http.Request, f func(hide func(key *string, hidden *bool)) (any, error)) {
	grant, no := s.grant(w, r)
	if no != nil {
		s.fail(w, *no)
		return
	}
	s.answer(w, func() (any, error) {
		return f(func(key *string, hidden *bool) {
			if grant != nil && !grant.AllowsKey(access.Read, []byte(*key)) {
				*key, *hidden = "", true
			}
		})
	})
}

func (s *Server) hot(w http.ResponseWriter, r *http.Request) {
	s.withKeys(w, r, func(hide func(*string, *bool)) (any, error) {
		all, err := s.cfg.Cluster.HotKeys(r.Context())
		for i := range all.Keys {
			hide(&all.Keys[i].Key, &all.Keys[i].Hidden)
		}
		return all, err
	})
}

func (s *Server) slow(w http.ResponseWriter, r *http.Request) {
	s.withKeys(w, r, func(hide func(*string, *bool)) (any, error) {
		all, err := s.cfg.Cluster.SlowOperations(r.Context(), 0)
		for i := range all.Operations {
			op := &all.Operations[i]
			if hide(&op.Key, &op.Hidden); op.Hidden {
				op.Error = withoutKey(op.Error)
			}
		}
		return all, err
	})
}

// withoutKey is an error without what it quotes, as a store does the key whose record is damaged.
func withoutKey(text string) string {
	before, _, quotes := strings.Cut(text, `"`)
	if quotes {
		before += "…"
	}
	return before
}

func (s *Server) setSlow(w http.ResponseWriter, r *http.Request) {
	var wish api.SlowLogRequest
	s.told(w, r, &wish, func() (any, error) {
		if !(wish.ThresholdSeconds > 0 && wish.ThresholdSeconds < 1e6) {
			return nil, fmt.Errorf("%w: the slow-operation threshold must be a positive number of seconds", api.ErrBadRequest)
		}
		all, err := s.cfg.Cluster.SlowOperations(r.Context(), time.Duration(wish.ThresholdSeconds*float64(time.Second)))
		all.Operations = []api.SlowOperation{} // who may operate may not read all keys
		return all, err
	})
}
