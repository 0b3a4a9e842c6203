// Package testenv describes the environment in which tests run: the test tier, and the
// stalls of the machine.
package testenv

import "os"

// IsFull reports whether this is the full tier (UNKAI_FULL=1), which adds long tests, more
// rounds and bounds on latency.
func IsFull() bool { return os.Getenv("UNKAI_FULL") == "1" }
