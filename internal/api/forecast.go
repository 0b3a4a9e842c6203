package api

import (
	"fmt"
	"time"
)

// Forecast describes an automatic action on a node: when it will happen, or why it is blocked. The leader computes
// the forecasts, and sends them to all nodes in its heartbeats.
type Forecast struct {
	Node string `json:"node"`
	// Action is "attach" for a node that has joined, or "replace" for a node that is down.
	Action string `json:"do"`
	// Replacement is the replacing node. If it is empty, the data is spread over all other nodes.
	Replacement string `json:"by,omitempty"`
	// Seconds is the time until the action. It is 0 if the action is imminent or blocked.
	Seconds       float64 `json:"seconds,omitempty"`
	BlockedReason string  `json:"why,omitempty"`
}

// Describe returns the forecast as a phrase that follows the node's name, or "" if f is nil.
func (f *Forecast) Describe() string {
	if f == nil {
		return ""
	}
	action := "attached"
	switch {
	case f.Action == "replace" && f.Replacement != "":
		action = "replaced by node " + f.Replacement
	case f.Action == "replace":
		action = "replaced"
	}
	switch {
	case f.BlockedReason != "":
		return fmt.Sprintf("cannot be %s automatically: %s", action, f.BlockedReason)
	case f.Seconds > 0:
		return fmt.Sprintf("will be %s automatically in %v",
			action, max(time.Second, time.Duration(f.Seconds*float64(time.Second)).Round(time.Second)))
	}
	return fmt.Sprintf("is about to be %s automatically", action)
}
