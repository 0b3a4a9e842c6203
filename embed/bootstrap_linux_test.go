package embed

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"

	"unkai/internal/test/testenv"
)

func TestNodesWithTheSameJoinListCreateOneCluster(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	t.Parallel()
	var peers []string
	for i := range 3 { // The addresses must be known in advance, so each process has its own
		peers = append(peers, fmt.Sprintf("127.%d.%d.%d:11011", 100+os.Getpid()>>8%100, os.Getpid()%256, i+1))
	}
	nodes := make([]*Node, len(peers))
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, addr := range peers {
		dir := t.TempDir()
		opts := Options{Peer: addr, Join: peers, Expect: 3, Zone: fmt.Sprint("z", i), Weight: 2, OpenTimeout: waitTimeout}
		wg.Go(func() { nodes[i], errs[i] = startSmall(dir, opts) })
	}
	wg.Wait()
	must(t, errors.Join(errs...))
	top := nodes[0].backend.node.Topology()
	for i, n := range nodes {
		if member, _ := top.Node(n.backend.node.ID()); member.Zone != fmt.Sprint("z", i) || member.Weight != 2 {
			t.Errorf("node %d is %+v", i, member)
		}
		must(t, n.Close())
	}
}
