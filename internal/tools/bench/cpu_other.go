//go:build !unix

package bench

import "time"

// selfCPUTime returns 0 on this system.
func selfCPUTime() time.Duration { return 0 }
