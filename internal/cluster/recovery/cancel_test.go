package recovery

import (
	"errors"
	"reflect"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func cancellableRequest(number int) *disaster.Request {
	return edited(requestOf(number, 1, 2, 3), func(r *disaster.Request) { r.Cancellable = true })
}

// A node cancels only its pending request, and only before its inventory. A store that has lost records
// during the attempt counts as damaged afterwards.
func TestHandleCancel(t *testing.T) {
	req, final := cancellableRequest(1), requestOf(1, 1)
	for name, c := range map[string]struct {
		state   state
		req     *disaster.Request
		want    *state // Nil if the node does not cancel
		wantErr string
	}{
		"pending": {state: state{Request: req}, req: req, want: &state{Cancelled: req}},
		"records were removed": {
			state: state{Request: req, Corrupt: topology.BucketSet{1}}, req: req,
			want: &state{Cancelled: req, Condition: disaster.Damaged},
		},
		"after the inventory": {state: state{Request: req, Inventory: new(disaster.Inventory)}, req: req},
		"another request":     {state: state{Request: cancellableRequest(2)}, req: req},
		"no request":          {req: req},
		"not cancellable":     {state: state{Request: final}, req: final, wantErr: "invalid request"},
		"nil":                 {state: state{Request: req}, wantErr: "invalid request"},
		"journal fails":       {state: state{Request: req}, req: req, wantErr: journalError},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, 1, nil, c.state)
			if c.wantErr == journalError {
				n.breakJournal()
			}
			isCancelled, err := n.handleCancel(2, c.req)
			checkError(t, err, c.wantErr)
			want, wantInterruption, wantNumber := c.state, "", 0
			if c.want != nil {
				want, wantInterruption, wantNumber = *c.want, restarts, req.Number
			}
			if isCancelled != (c.want != nil) || n.interruptions() != wantInterruption {
				t.Errorf("cancelled is %t, and the interruptions are %q", isCancelled, n.interruptions())
			}
			if !reflect.DeepEqual(n.journal(), want) || n.LastCancelled() != wantNumber {
				t.Errorf("the journal has %+v, want %+v", n.journal(), want)
			}
		})
	}
}

// One survivor suffices to cancel a recovery. The error distinguishes a refusal from an unknown result.
func TestCancelRecovery(t *testing.T) {
	req, inv := cancellableRequest(1), new(disaster.Inventory)
	const refused, unknown = "cannot return to their earlier state", "may not be cancelled"
	for name, c := range map[string]struct {
		state       state
		peerCancels bool
		peerErr     error
		wantErr     string
	}{
		"this node cancels": {state: state{Request: req}},
		"a peer cancels":    {state: state{Request: req, Inventory: inv}, peerCancels: true},
		"all refuse":        {state: state{Request: req, Inventory: inv}, wantErr: refused},
		"a peer fails":      {state: state{Request: req, Inventory: inv}, peerErr: errInjected, wantErr: unknown},
		"not cancellable":   {state: state{Request: requestOf(1, 1, 3)}, peerCancels: true, wantErr: refused},
		"no recovery":       {wantErr: "no recovery is running"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, 1, newTopology(t), c.state).saveTopology().addPeers(3) // Node 2 is down.
			cancelMethod.Handle(n.peers[3].Endpoint, func(kv.NodeID, *disaster.Request) (bool, error) {
				return c.peerCancels, c.peerErr
			})
			err := n.operator().CancelRecovery(t.Context())
			checkError(t, err, c.wantErr)
			if errors.Is(err, api.ErrConflict) != (err != nil && c.peerErr == nil) {
				t.Errorf("got %v", err)
			}
		})
	}
	n := newNode(t, 1, nil, state{Request: req}).saveTopology()
	checkError(t, n.operator().CancelRecovery(t.Context()), "no surviving node has a topology")
}
