package api

import (
	"fmt"
	"time"
)

// Forecast is what becomes of a node though nobody asks for it, and when, or why not.
type Forecast struct {
	Node string `json:"node"`
	// Action is "attach", of a node that has joined, or "replace", of one that does not
	// answer.
	Action string `json:"do"`
	// Replacement is the node that takes the place of one that is replaced; "": all others do.
	Replacement string `json:"by,omitempty"`
	// Seconds until it is so; 0: at once, or not as long as something is as Why says.
	Seconds       float64 `json:"seconds,omitempty"`
	BlockedReason string  `json:"why,omitempty"`
}

// Describe is the same in plain words, to be said of the node; of none it says nothing.
func (p *Forecast) Describe() string {
	if p == nil {
		return ""
	}
	what := "attached"
	switch {
	case p.Action == "replace" && p.Replacement != "":
		what = "replaced by node " + p.Replacement
	case p.Action == "replace":
		what = "replaced"
	}
	switch {
	case p.BlockedReason != "":
		return fmt.Sprintf("cannot be %s automatically: %s", what, p.BlockedReason)
	case p.Seconds > 0:
		return fmt.Sprintf("will be %s automatically in %v", what, max(time.Second, time.Duration(p.Seconds*float64(time.Second)).Round(time.Second)))
	}
	return fmt.Sprintf("is about to be %s automatically", what)
}
