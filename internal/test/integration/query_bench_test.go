package integration_test

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/child"
	"unkai/internal/node"
)

// addIndex adds an index and waits until it is built.
func addIndex(b *testing.B, n *node.Node, prefix, field string) {
	b.Helper()
	all, err := n.Operator().ChangeIndexes(b.Context(), api.IndexRequest{Action: "add", Prefix: prefix, Field: field})
	for err == nil && slices.ContainsFunc(all.Indexes, func(x api.Index) bool { return x.Progress < 1 }) {
		time.Sleep(10 * time.Millisecond)
		all, err = n.Operator().Indexes(b.Context())
	}
	if err != nil {
		b.Fatal(err)
	}
}

// BenchmarkIndexedSets alternates between setting JSON values with and without an index. It reports
// the ratios of CPU time, including the client's, and of elapsed time.
func BenchmarkIndexedSets(b *testing.B) {
	for _, kind := range []string{node.StoreMemory, node.StoreDisk} {
		for _, size := range []int{1, 3} {
			b.Run(fmt.Sprintf("%s/%d", kind, size), func(b *testing.B) {
				var all []*node.Node
				for range size {
					all = append(all, startBenchNode(b, all, func(c *node.Config) { c.Store = kind }))
					awaitIdle(b, all[0], len(all))
				}
				addIndex(b, all[0], "a:", "user")
				var clients []*setter
				for i := range 12 {
					clients = append(clients, newSetter(b, all[i%size].ClientAddr()))
				}
				var took, used [2]time.Duration
				prefixes := []string{"a:", "b:"}
				for i := 0; b.Loop(); i++ {
					for _, which := range []int{i % 2, 1 - i%2} {
						start, before := time.Now(), child.SelfCPUTime()
						for range 100 {
							for _, c := range clients {
								c.sendSets(b, prefixes[which])
							}
							for _, c := range clients {
								c.readReplies(b)
							}
						}
						took[which] += time.Since(start)
						used[which] += child.SelfCPUTime() - before
					}
				}
				b.ReportMetric(float64(used[1].Microseconds())/float64(b.N*100*len(clients)*pipelineDepth), "cpu-µs-without")
				b.ReportMetric(float64(used[0])/float64(used[1]), "with/without-cpu")
				b.ReportMetric(float64(took[0])/float64(took[1]), "with/without-time")
			})
		}
	}
}

// setter sends pipelined sets for random keys out of 100,000.
type setter struct {
	net.Conn
	in  *bufio.Reader
	out []byte
}

const pipelineDepth = 16

func newSetter(b *testing.B, addr net.Addr) *setter {
	b.Helper()
	c, err := net.Dial("tcp", addr.String())
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	return &setter{Conn: c, in: bufio.NewReader(c)}
}

func (s *setter) sendSets(b *testing.B, prefix string) {
	b.Helper()
	s.out = s.out[:0]
	for range pipelineDepth {
		key := rand.IntN(100_000)
		s.out = fmt.Appendf(s.out, "set %s%05d 0 0 28\r\n{\"user\":\"u%06d\",\"n\":%05d}\r\n", prefix, key, rand.IntN(1_000_000), key)
	}
	if _, err := s.Write(s.out); err != nil {
		b.Fatal(err)
	}
}

func (s *setter) readReplies(b *testing.B) {
	b.Helper()
	for range pipelineDepth {
		if line, err := s.in.ReadSlice('\n'); err != nil || string(line) != "STORED\r\n" {
			b.Fatalf("%s %v", line, err)
		}
	}
}
