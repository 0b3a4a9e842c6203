package membership

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

func TestStalledBootstrapNamesEarlierReleases(t *testing.T) {
	voters := []*bootstrapResponse{
		{Node: topology.Node{ID: 1}, FeatureLevel: topology.MaxFeatureLevel},
		{Node: topology.Node{ID: 2}},
	}
	peerAddr := func(id unkai.NodeID) string { return fmt.Sprint("db", uint64(id)) }
	waiting := errors.New("waiting")
	if got := explainMixedReleases(waiting, voters, peerAddr).Error(); !strings.HasSuffix(got, "earlier release: db2") {
		t.Errorf("mixed releases: %s", got)
	}
	if got := explainMixedReleases(waiting, voters[:1], peerAddr).Error(); got != "waiting" {
		t.Errorf("one release: %s", got)
	}
	if err := explainMixedReleases(nil, voters, peerAddr); err != nil {
		t.Errorf("a successful bootstrap: %v", err)
	}
}
