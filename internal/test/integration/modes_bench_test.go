package integration_test

import (
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// BenchmarkModes alternates between strong keys and always-writable keys with R=W=1 on three nodes.
// It sends each request to the key's coordinator. It reports the median latencies and the CPU time
// of all nodes and the client.
func BenchmarkModes(b *testing.B) {
	var all []*node.Node
	for range 3 {
		all = append(all, startBenchNode(b, all))
		awaitIdle(b, all[0], len(all))
	}
	if _, err := all[0].Operator().SetNamespace(b.Context(), api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1}); err != nil {
		b.Fatal(err)
	}
	clients := dialAll(b, all[0].ClientAddr(), all[1].ClientAddr(), all[2].ClientAddr())
	top := all[0].Topology()
	space := top.Space()
	coordinatorAddr := func(key string) net.Addr {
		first := top.Route(space.Bucket(space.Hash([]byte(key)))).Members[0]
		return all[slices.IndexFunc(all, func(n *node.Node) bool { return n.ID() == first })].ClientAddr()
	}
	readCPUTime := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	for _, kind := range []string{"set", "get"} {
		b.Run(kind, func(b *testing.B) {
			var took [2][]time.Duration
			var spent [2]time.Duration
			const each = 500
			for b.Loop() {
				for which, prefix := range []string{"stock:", "cart:"} {
					before := readCPUTime()
					for k := range each {
						key := fmt.Sprint(prefix, k%64)
						took[which] = append(took[which], timeRequest(b, clients[coordinatorAddr(key)], kind, key))
					}
					spent[which] += readCPUTime() - before
				}
			}
			for which, name := range []string{"strong", "always"} {
				slices.Sort(took[which])
				b.ReportMetric(float64(took[which][len(took[which])/2].Nanoseconds())/1000, "µs-"+name)
				b.ReportMetric(float64(spent[which].Microseconds())/float64(len(took[which])), "cpu-µs-"+name)
			}
		})
	}
}
