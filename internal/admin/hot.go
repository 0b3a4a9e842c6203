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
			if grant != nil && !grant.Key(access.Read, []byte(*key)) {
				*key, *hidden = "", true
			}
		})
	})
}

func (s *Server) hot(w http.ResponseWriter, r *http.Request) {
	s.withKeys(w, r, func(hide func(*string, *bool)) (any, error) {
		all, err := s.cfg.Cluster.Hot(r.Context())
		for i := range all.Keys {
			hide(&all.Keys[i].Key, &all.Keys[i].Hidden)
		}
		return all, err
	})
}

func (s *Server) slow(w http.ResponseWriter, r *http.Request) {
	s.withKeys(w, r, func(hide func(*string, *bool)) (any, error) {
		all, err := s.cfg.Cluster.Slow(r.Context(), 0)
		for i := range all.Operations {
			op := &all.Operations[i]
			if hide(&op.Key, &op.Hidden); op.Hidden {
				op.Failed = withoutKey(op.Failed)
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
	var wish api.SlowWish
	s.told(w, r, &wish, func() (any, error) {
		if !(wish.Above > 0 && wish.Above < 1e6) {
			return nil, fmt.Errorf("%w: the slow-operation threshold must be a positive number of seconds", api.ErrBadRequest)
		}
		all, err := s.cfg.Cluster.Slow(r.Context(), time.Duration(wish.Above*float64(time.Second)))
		all.Operations = []api.SlowOperation{} // who may operate may not read all keys
		return all, err
	})
}
