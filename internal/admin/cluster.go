package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"unkai/internal/api"
)

func (s *Server) nodes(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Cluster.Nodes(r.Context()) })
}

func (s *Server) history(w http.ResponseWriter, r *http.Request) {
	s.answerAs(w, json.Marshal, func() (any, error) { return s.cfg.Cluster.History(r.Context()) })
}

func (s *Server) locate(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) {
		key, err := keyOf(r)
		if err != nil {
			return nil, err
		}
		return s.cfg.Cluster.Locate(key)
	})
}

func (s *Server) explain(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) {
		key, err := keyOf(r)
		if err != nil {
			return nil, err
		}
		return s.cfg.Cluster.Explain(r.Context(), key)
	})
}

func keyOf(r *http.Request) ([]byte, error) {
	key := r.URL.Query().Get("key")
	if key == "" {
		return nil, fmt.Errorf("%w: the parameter ?key=… is required", api.ErrBadRequest)
	}
	return []byte(key), nil
}

// answer writes what f gives as JSON.
func (s *Server) answer(w http.ResponseWriter, f func() (any, error)) {
	s.answerAs(w, func(v any) ([]byte, error) { return json.MarshalIndent(v, "", "  ") }, f)
}

func (s *Server) answerAs(w http.ResponseWriter, encode func(any) ([]byte, error), f func() (any, error)) {
	v, err := f()
	if err != nil {
		s.fail(w, err)
		return
	}
	b, err := encode(v)
	if err != nil {
		s.cfg.Log.Error("failed to encode an HTTP response as JSON", "err", err, "hint", bugHint)
		s.fail(w, refusal{api.CodeInternal, "failed to encode the response as JSON"})
		return
	}
	s.writeJSON(w, b)
}
