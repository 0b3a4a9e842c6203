package adminclient

import "time"

// Timeouts of the slow routes, which their callers apply.
const (
	// NamespaceChangeTimeout allows time for every node to count its keys.
	// A namespace (a key prefix) must be empty to change its consistency mode, and package jobs counts twice.
	NamespaceChangeTimeout = 3 * time.Minute
	// ListTimeout is for one page of keys. It exceeds the sum of maxWait, pageTimeout and retryTimeout in
	// package listing.
	ListTimeout = 20 * time.Second
)
