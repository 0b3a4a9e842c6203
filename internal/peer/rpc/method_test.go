package rpc

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

const double Method[*int, int] = "double"

func newDoubler(network peer.Network) *Endpoint {
	e := NewEndpoint(1, network)
	double.Handle(e, func(_ kv.NodeID, n *int) (int, error) { return 2 * *n, nil })
	return e
}

func TestCallWireFormat(t *testing.T) {
	request, response := "", `{"double":6}`
	network := peertest.New(peertest.Node{Serve: func(r *peer.Request) {
		request = string(r.Body)
		r.Respond([]byte(response))
	}}, 2)
	e := newDoubler(network)
	if got, err := double.Call(t.Context(), e, 2, new(3)); got != 6 || err != nil || request != `{"double":3}` {
		t.Errorf("sent %s, got %d, %v", request, got, err)
	}
	for _, response = range []string{`{}`, `{"double":null}`, `{"other":6}`} {
		if _, err := double.Call(t.Context(), e, 2, new(3)); !errors.Is(err, ErrEmptyResponse) {
			t.Errorf("response %s: got error %v", response, err)
		}
	}
}

func TestDispatch(t *testing.T) {
	e := newDoubler(new(peertest.Network))
	if got, err := e.dispatch(2, []byte(`{"double":3}`)); string(got) != `{"double":6}` || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
	for _, request := range []string{`[`, `{"other":3}`, `{"double":"3"}`, `{"double":null}`} {
		if got, err := e.dispatch(2, []byte(request)); err == nil {
			t.Errorf("request %s: got %s, want an error", request, got)
		}
	}
}

func TestCallAllServesSelfAndSkipsUnreachableNodes(t *testing.T) {
	e := newDoubler(peertest.New(peertest.Node{Serve: func(r *peer.Request) { r.Respond([]byte(`{"double":7}`)) }}, 2, 3))
	got := double.CallAll(t.Context(), e, []kv.NodeID{1, 2, 3}, func(id kv.NodeID) bool { return id != 2 }, time.Hour, new(3))
	if want := []int{6, 0, 7}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
