package topology_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// The planned sender must be the real one: the first live current replica in the job's routes.
func TestPlanPredictsSenders(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 3).Draw(t, "n")
		top := topology.New(1, 64, n, n/2+1, n/2+1, topology.Node{ID: 1, Weight: 1})
		last := kv.NodeID(1)
		for range rapid.IntRange(1, 6).Draw(t, "jobs") {
			c := drawJobChange(t, &top, &last)
			var loads []topology.NodeLoad
			for _, m := range top.Nodes {
				loads = append(loads, topology.NodeLoad{Node: m.ID, Alive: rapid.IntRange(0, 9).Draw(t, "dead") > 0, Bytes: 64 * 100})
			}
			size := top.EstimateBucketSizes(loads)
			plan, err := top.Plan(c, loads)
			if err != nil {
				continue
			}
			job, err := top.StartJob(c, size, 1000, topology.UnreachableNodes(loads)...)
			if err != nil {
				t.Fatal(err)
			}
			dead := topology.UnreachableNodes(loads)
			started := startAllQueued(job)
			if err := started.Seal(); err != nil {
				t.Fatal(err)
			}
			sentBytes := map[[2]kv.NodeID]int64{}
			for b := range kv.Bucket(started.Buckets) {
				r := started.Route(b)
				if !r.Joining {
					continue
				}
				current := r.Members[:r.Write.Current.Members.Count()]
				sender, _ := topology.PickSender(current, func(id kv.NodeID) bool { return id != 0 && !slices.Contains(dead, id) })
				for _, to := range r.Members[len(current):] {
					sentBytes[[2]kv.NodeID{sender, to}] += size(b)
				}
			}
			if len(plan.Transfers) != len(sentBytes) {
				t.Fatalf("got transfers %+v, want %v", plan.Transfers, sentBytes)
			}
			for _, f := range plan.Transfers {
				if got, ok := sentBytes[[2]kv.NodeID{f.From, f.To}]; !ok || got != f.Size.Bytes {
					t.Fatalf("got transfer %+v, want one of %v", f, sentBytes)
				}
			}
			top = mustFinishJob(t, job, size)
		}
	})
}

// The estimate is the busiest sender's bytes at the throttle rate, or all bytes at the rate of the
// last measurable job. The job records it.
func TestJobDurationEstimate(t *testing.T) {
	const bucketBytes = 1 << 20
	size := func(kv.Bucket) int64 { return bucketBytes }
	loads := func(top topology.Topology) (out []topology.NodeLoad) {
		for i, s := range top.BucketCounts() {
			out = append(out, topology.NodeLoad{Node: top.Nodes[i].ID, Alive: true, Bytes: int64(s.Current) * bucketBytes})
		}
		return out
	}
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	top.JobHistory = nil
	plan := func(c topology.Change) (topology.Plan, int64) {
		t.Helper()
		p, err := top.Plan(c, loads(top))
		if err != nil {
			t.Fatal(err)
		}
		job, err := top.StartJob(c, top.EstimateBucketSizes(loads(top)), 1000)
		if err != nil {
			t.Fatal(err)
		}
		if job.Job.ExpectedMillis != p.ExpectedMillis {
			t.Errorf("the plan estimates %d ms, the job %d", p.ExpectedMillis, job.Job.ExpectedMillis)
		}
		maxBytes, bySender := int64(0), map[kv.NodeID]int64{}
		for _, f := range p.Transfers {
			bySender[f.From] += f.Size.Bytes
			maxBytes = max(maxBytes, bySender[f.From])
		}
		return p, maxBytes
	}
	if p, _ := plan(attachChange(13)); p.ExpectedMillis != 0 || p.EstimateBasis != topology.EstimateUnknown {
		t.Errorf("got an estimate of %d ms from %q, want none", p.ExpectedMillis, p.EstimateBasis)
	}
	unthrottled := top
	top, _ = top.SetThrottle(bucketBytes)
	p, maxBytes := plan(attachChange(13))
	if p.ExpectedMillis != maxBytes/bucketBytes*1000 || p.EstimateBasis != topology.EstimateFromThrottle || maxBytes == 0 || maxBytes == p.Size.Bytes {
		t.Errorf("got %d ms from %q; the busiest node sends %d of %d bytes", p.ExpectedMillis, p.EstimateBasis, maxBytes, p.Size.Bytes)
	}
	job := mustStartJob(t, top, attachChange(13))
	if top = mustFinishJob(t, job, size); top.JobHistory[0].ActiveMillis() != 1000 || !top.JobHistory[0].Throttled {
		t.Fatalf("%+v", top.JobHistory)
	}
	if top, _ = top.SetThrottle(0); top.LastTransferRate() != 0 {
		t.Error("a throttled job was used to estimate the rate")
	}
	top = unthrottled
	tiny := mustFinishJob(t, mustStartJob(t, top, attachChange(13)), func(kv.Bucket) int64 { return 10 })
	if tiny.LastTransferRate() != 0 {
		t.Error("a tiny job was used to estimate the rate")
	}
	job = mustStartJob(t, top, attachChange(13))
	job, _ = job.PauseJob(1100)
	job, _ = job.PauseJob(1200) // twice
	job, _ = job.ResumeJob(1600)
	job, _ = job.ResumeJob(1700)
	top = mustFinishJob(t, job, size)
	j := top.JobHistory[0]
	if j.PausedFor != 500 || j.ActiveMillis() != 500 || j.Throttled || j.PausedAt != 0 {
		t.Fatalf("%+v", j)
	}
	p, _ = plan(detachChange(13))
	if want := p.Size.Bytes * 500 / j.Migrated.Bytes; p.EstimateBasis != topology.EstimateFromLastJob || p.ExpectedMillis < want || p.ExpectedMillis > want+1 {
		t.Errorf("%d ms by %q, want %d", p.ExpectedMillis, p.EstimateBasis, want)
	}
	job = mustStartJob(t, top, detachChange(13))
	job, _ = job.SetThrottle(7)
	if job, _ = job.SetThrottle(0); !job.Job.Throttled {
		t.Error("Throttled was cleared with the throttle")
	}
}

func TestUnknownBucketSizeUsesPlanAverage(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	job, err := top.StartJob(attachChange(13), func(kv.Bucket) int64 { return 100 }, 1000)
	if err != nil {
		t.Fatal(err)
	}
	wantBytes := 0
	top = mustFinishJob(t, job, func(b kv.Bucket) int64 {
		if b%2 == 0 {
			return -1
		}
		if b%3 == 0 {
			return 0
		}
		return 10
	})
	for b, s := range job.ReplicaSets {
		switch {
		case len(s.Queued) == 0:
		case b%2 == 0:
			wantBytes += 100
		case b%3 != 0:
			wantBytes += 10
		}
	}
	if got := top.JobHistory[len(top.JobHistory)-1].Migrated.Bytes; got != int64(wantBytes) {
		t.Errorf("%d bytes have moved, want %d", got, wantBytes)
	}
}

// A node's store size is extrapolated from its own space amplification, or from that of the others
// if it holds too little data.
func TestPlanEstimatesStoreSize(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 2, 1, 2), 11)), topology.Node{ID: 12, Weight: 1})
	loads := []topology.NodeLoad{{Node: 10, Alive: true, Bytes: 16 << 20, Used: 32 << 20}, {Node: 11, Alive: true, Bytes: 16 << 20, Used: 64 << 20}, {Node: 12, Alive: true, Used: 5, Limit: 1 << 20}}
	p, err := top.Plan(attachChange(12), loads)
	if err != nil {
		t.Fatal(err)
	}
	for i, amplification := range []float64{2, 4, 3} {
		s := p.Nodes[i]
		after := loads[i].Used + int64(amplification*float64(s.BytesAfter-s.BytesBefore))
		peak := loads[i].Used + int64(amplification*float64(s.BytesPeak-s.BytesBefore))
		if s.UsedBefore != loads[i].Used || s.UsedAfter != after || s.UsedPeak != peak || s.BytesAfter == s.BytesBefore {
			t.Errorf("%+v, want %d and at most %d", s, after, peak)
		}
	}
	if s := p.Nodes[0]; s.IdealBefore != 16 || s.IdealAfter >= 16 || p.Nodes[2].IdealBefore != 0 {
		t.Errorf("%+v %+v", s, p.Nodes[2])
	}
	if !slices.Equal(p.NoSpace, []kv.NodeID{12}) {
		t.Errorf("NoSpace = %v, want node 12", p.NoSpace)
	}
	for _, test := range []struct {
		bytes int64
		limit int64
		full  bool
		want  []kv.NodeID
	}{
		{16 << 20, 0, false, nil}, // no limit is known
		{16 << 20, 0, true, []kv.NodeID{12}},
		{16 << 20, 1 << 40, true, []kv.NodeID{12}},
		{0, 0, true, []kv.NodeID{12}}, // Even empty buckets need space for later writes.
	} {
		loads := []topology.NodeLoad{{Node: 10, Alive: true, Bytes: test.bytes, Full: true}, {Node: 11, Alive: true, Bytes: test.bytes}, {Node: 12, Alive: true, Limit: test.limit, Full: test.full}}
		if p, err = top.Plan(attachChange(12), loads); err != nil || !slices.Equal(p.NoSpace, test.want) {
			t.Errorf("%+v: NoSpace = %v, err = %v", test, p.NoSpace, err)
		}
	}
}

// A plan reports zone fault tolerance and the nodes that zones make uneven.
func TestPlanReportsZoneTolerance(t *testing.T) {
	node := func(id kv.NodeID, zone string) topology.Node { return topology.Node{ID: id, Weight: 1, Zone: zone} }
	top := topology.New(1, 64, 3, 2, 2, node(10, "a"))
	for _, n := range []topology.Node{node(11, "b"), node(12, "c"), node(13, "a")} {
		top = mustJoin(t, top, n)
	}
	top = mustFinishJob(t, mustStartJob(t, top, attachChange(11, 12, 13)), nil)
	loads := []topology.NodeLoad{{Node: 10, Alive: true}, {Node: 11, Alive: true}, {Node: 12, Alive: true}, {Node: 13, Alive: true}}
	zone, same := "d", "c"
	for _, c := range []struct {
		name   string
		change topology.Change
		zones  topology.ToleranceChange
		uneven []kv.NodeID
	}{
		{"a zone of its own", topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{13}, Zone: &zone},
			topology.ToleranceChange{Before: 1, During: 1, After: 1}, nil},
		{"two others in one", topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{13}, Zone: &same},
			topology.ToleranceChange{Before: 1, During: 0, After: 1}, []kv.NodeID{10, 11, 12, 13}},
		{"one zone less", detachChange(12), topology.ToleranceChange{Before: 1, During: 0, After: 0}, nil},
	} {
		plan, err := top.Plan(c.change, loads)
		if err != nil {
			t.Fatal(c.name, err)
		}
		if plan.Zones == nil || *plan.Zones != c.zones {
			t.Errorf("%s: zones that may fail: %+v", c.name, plan.Zones)
		}
		uneven := plan.UnevenNodes()
		if len(uneven) != len(c.uneven) {
			t.Errorf("%s: got uneven nodes %+v of %+v", c.name, uneven, plan.Nodes)
			continue
		}
		for i, s := range uneven {
			if s.Node != c.uneven[i] {
				t.Errorf("%s: %v is uneven, not %v", c.name, s.Node, c.uneven[i])
			}
		}
	}
	loads[1].Alive = false
	if plan, err := top.Plan(detachChange(10), loads); err != nil || plan.Zones == nil || plan.Zones.Before != 0 {
		t.Errorf("with zone b down: %+v, %v", plan.Zones, err)
	}
	plain := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
	if plan, err := plain.Plan(detachChange(12), nil); err != nil || plan.Zones != nil {
		t.Errorf("without zones: %+v, %v", plan.Zones, err)
	}
}

// Zone names must be printable on one line. An existing invalid name can be corrected.
func TestZoneNames(t *testing.T) {
	for _, good := range []string{"", "rack 7", "Köln-1", "東京", strings.Repeat("z", topology.MaxZoneLen)} {
		if err := topology.CheckZone(good); err != nil {
			t.Errorf("%q: %v", good, err)
		}
	}
	for _, bad := range []string{"a\nb", "a\tb", "\x00", "a\x1b[2Jb", "a\u202eb", "\u200b", "\u2028", "\xff", strings.Repeat("z", topology.MaxZoneLen+1)} {
		if err := topology.CheckZone(bad); err == nil || topology.CheckZone(err.Error()[:min(len(err.Error()), topology.MaxZoneLen)]) != nil {
			t.Errorf("%q: %v", bad, err)
		}
	}
	top := mustJoin(t, growCluster(t, newSingleNode(t, 2, 1, 2), 11), topology.Node{ID: 12, Weight: 1, Zone: "a\nb"})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	read, err := topology.Decode(top.Encode())
	if err != nil {
		t.Fatal(err)
	}
	zone := "ab"
	next, err := read.SetWeightAndZone(topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{12}, Zone: &zone})
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := next.Node(12); n.Zone != zone {
		t.Errorf("%+v", n)
	}
}
