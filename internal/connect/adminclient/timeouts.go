package adminclient

import "time"

// Timeouts of the slow routes, which their callers apply.
const (
	// NamespaceChangeTimeout allows time for every node to count its keys. Package jobs counts twice before it
	// changes a consistency mode.
	NamespaceChangeTimeout = 3 * time.Minute
	// ListTimeout is for one page of keys.
	ListTimeout = 20 * time.Second
)
