package rpc

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// cannedNetwork records the last request and gives every call the same response.
type cannedNetwork struct {
	peer.Network
	request, response string
}

func (*cannedNetwork) Handle(peer.Kind, peer.Handler) {}

func (n *cannedNetwork) Call(_ unkai.NodeID, c *peer.Call) {
	n.request, c.Reply = string(c.Body), []byte(n.response)
	c.Done.CallDone(c)
}

const double Method[*int, int] = "double"

func newDoubler(network peer.Network) *Endpoint {
	e := NewEndpoint(1, network)
	double.Handle(e, func(_ unkai.NodeID, n *int) (int, error) { return 2 * *n, nil })
	return e
}

func TestCallWireFormat(t *testing.T) {
	network := &cannedNetwork{response: `{"double":6}`}
	e := newDoubler(network)
	if got, err := double.Call(t.Context(), e, 2, new(3)); got != 6 || err != nil || network.request != `{"double":3}` {
		t.Errorf("sent %s, got %d, %v", network.request, got, err)
	}
	for _, network.response = range []string{`{}`, `{"double":null}`, `{"other":6}`} {
		if _, err := double.Call(t.Context(), e, 2, new(3)); !errors.Is(err, ErrEmptyResponse) {
			t.Errorf("response %s: got error %v", network.response, err)
		}
	}
}

func TestDispatch(t *testing.T) {
	e := newDoubler(&cannedNetwork{})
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
	e := newDoubler(&cannedNetwork{response: `{"double":7}`})
	got := double.CallAll(t.Context(), e, []unkai.NodeID{1, 2, 3}, func(id unkai.NodeID) bool { return id != 2 }, time.Hour, new(3))
	if want := []int{6, 0, 7}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
