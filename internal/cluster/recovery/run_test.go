package recovery

import (
	"testing"

	"unkai/internal/core/disaster"
)

// Another goroutine has changed the journal, and has yet to restart the node.
func TestOvertakenStepDoesNotStopNode(t *testing.T) {
	req := &disaster.Request{AwaitOthers: true}
	for name, s := range map[string]state{
		"committed": {Request: req, Committed: true},
		"replaced":  {Request: new(disaster.Request)},
		"cancelled": {Cancelled: req},
	} {
		p := &Participant{pending: req}
		p.cfg.Journal = &Journal{state: s}
		p.cfg.Interrupt = func(err error) { t.Errorf("%s: the step stopped the node: %v", name, err) }
		p.followLaterRequest(&progress{Finished: true})
	}
}
