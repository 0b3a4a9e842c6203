package cli

import (
	"fmt"
	"strings"

	"unkai/internal/api"
)

// headline says how a cluster is: a line if it is well, else what is wrong, and then what
// still works and may fail.
func headline(s *api.FaultTolerance, called names) string {
	if well(s) {
		return fmt.Sprintf("healthy: %s, %s", several(s.Nodes, "node"), spare(worst(s)))
	}
	var wrong []string
	for _, some := range []struct {
		ids []string
		how string
	}{{s.Unreachable, "down"}, {s.Full, "full"}} {
		if len(some.ids) > 0 {
			is := "are"
			if len(some.ids) == 1 {
				is = "is"
			}
			wrong = append(wrong, fmt.Sprintf("%d of %s %s %s: %s", len(some.ids), several(s.Nodes, "node"), is, some.how, few(called.all(some.ids))))
		}
	}
	if s.UnderReplicated != nil {
		wrong = append(wrong, fmt.Sprintf("%d of %d buckets have lost a replica", s.UnderReplicated.Buckets, s.Buckets))
	}
	served := "all keys are available; " + spare(worst(s))
	switch {
	case s.Unavailable > 0:
		served = s.DescribeUnavailable()
	case worst(s) < 0:
		served = "some keys are unavailable"
	case s.HasEventual:
		served = "all strong keys are available; " + spare(worst(s))
	}
	return strings.Join(append(wrong, served), "\n")
}

// worst is how many nodes may fail before some key cannot be read and written, in any namespace;
// below 0: some cannot be now.
func worst(s *api.FaultTolerance) int {
	n := s.ToleratedFailures()
	for i := range s.Namespaces {
		n = min(n, s.Namespaces[i].Nodes)
	}
	return n
}

// well reports whether nothing is wrong with a cluster.
func well(s *api.FaultTolerance) bool {
	return len(s.Unreachable) == 0 && len(s.Full) == 0 && s.UnderReplicated == nil && s.Unavailable == 0 && worst(s) >= 0
}

// spare says how many nodes may fail.
func spare(n int) string {
	switch {
	case n <= 0:
		return "tolerates 0 node failures"
	case n == 1:
		return "tolerates 1 node failure"
	}
	return fmt.Sprintf("tolerates %d node failures", n)
}

// few names the first of many.
func few(all []string) string {
	const most = 3
	if len(all) <= most {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:most], ", "), len(all)-most)
}
