package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/base/child"
)

// BenchmarkReturn stops one of three nodes, updates 10,000 records and restarts the node. It
// reports the time from the restart until the node serves, its Merkle trees are built, all roots
// are equal, and no key is known to differ. Run it with -benchtime 1x.
func BenchmarkReturn(b *testing.B) {
	for _, records := range []int{100_000, 1_000_000, 10_000_000} {
		b.Run(fmt.Sprint(records), func(b *testing.B) {
			for b.Loop() {
				measureCatchUp(b, records, 10_000)
			}
		})
	}
}

func measureCatchUp(b *testing.B, records, missed int) {
	p := preloadCluster(b, records, 100)
	p.startAll(b)
	p.awaitRootsEqual(b)
	p.stop(b, 2)
	fillFast(b, p.nodes[0], missed, 100)
	before := p.repairBytes()
	start, used := time.Now(), child.SelfCPUTime()
	p.start(b, 2)
	b.ReportMetric(time.Since(start).Seconds(), "serves-s")
	p.awaitTreesBuilt(b)
	b.ReportMetric(time.Since(start).Seconds(), "known-s")
	p.awaitRootsEqual(b)
	b.ReportMetric(time.Since(start).Seconds(), "equal-s")
	b.ReportMetric((child.SelfCPUTime() - used).Seconds(), "cpu-s")
	await(b, "no key is known to differ", time.Minute, func() bool { return p.unreconciled() == 0 })
	b.ReportMetric(time.Since(start).Seconds(), "status-s")
	b.ReportMetric(float64(p.repairBytes()-before)/1e6, "MB")
}

// repairBytes returns the total size of the repair requests and responses of all nodes.
func (p *preloadedCluster) repairBytes() (sum int64) {
	for n := range p.runningNodes() {
		sum += sumMetric(n, "unkai_repair_bytes_total")
	}
	return sum
}
