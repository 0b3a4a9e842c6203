package integration_test

import (
	"net/http"
	"slices"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// Replacing a dead node leaves a healthy cluster, also with always-writable keys. A node that is
// not declared lost is retired, and still hands off the writes that only it stores.
func TestReplaceDeadNodeWithAlwaysWritableKeys(t *testing.T) {
	for _, ending := range []string{"disk lost", "returns", "declared lost later"} {
		t.Run(ending, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
				start := func(i int, join ...string) *node.Node { return startMember(t, node.StoreDisk, dirs[i], join...) }
				a := start(0)
				b, old := start(1, a.PeerAddr()), start(2, a.PeerAddr())
				awaitSettled(t, 3, a, b, old)
				setCartQuorum(t, a, 1, 1)
				dial(t, old).set("cart:deleted", "stale")
				stop(t, a)
				stop(t, b)
				dial(t, old).set("cart:isolated", "only copy")
				stop(t, old)
				a = start(0)
				b = start(1, a.PeerAddr())
				spare := startWith(t, withManualAttach, a.PeerAddr())
				if got := dial(t, a).roundTrip("delete cart:deleted\r\n"); got != "DELETED" {
					t.Fatal(got)
				}
				runJob := func(req api.JobRequest) api.Job {
					var j api.Job
					if code, text := post(t, a, "/v1/jobs", req, &j); code != http.StatusOK {
						t.Fatal(text)
					}
					return awaitJobEnd(t, a, j.ID)
				}
				if code, text := post(t, a, "/v1/jobs", api.JobRequest{Kind: "replace", Nodes: []string{b.ID().String(), spare.ID().String()}, DiskLost: true}, new(api.Job)); code != http.StatusBadRequest {
					t.Fatalf("declaring the disk of a live node lost: %d %s", code, text)
				}
				job := runJob(api.JobRequest{Kind: "replace", Nodes: []string{old.ID().String(), spare.ID().String()}, DiskLost: ending == "disk lost"})
				if slices.Contains(job.RetiredNodes, old.ID().String()) == (ending == "disk lost") {
					t.Errorf("the job reports the retired nodes %v", job.RetiredNodes)
				}
				// The job can end before a heartbeat reports that the spare serves.
				list := awaitNodes(t, a, func(l api.NodeList) bool { return len(l.FaultTolerance.Unreachable) == 0 })
				if ft := list.FaultTolerance; len(list.Nodes) != 3 || ft.Nodes != 3 || (len(list.Retired) == 0) != (ending == "disk lost") {
					t.Fatalf("after the job: %+v, %+v", list, ft)
				}
				switch ending {
				case "returns":
					start(2, a.PeerAddr())
				case "declared lost later":
					runJob(api.JobRequest{Kind: "detach", Nodes: []string{old.ID().String()}, DiskLost: true})
				}
				pollUntil(t, "the removal of the old node", func() bool { return len(a.Topology().Nodes) == 3 })
				runRepair(t, api.RepairRequest{}, a, b, spare)
				if got := dial(t, a).get("cart:isolated"); ending == "returns" && got != "only copy" {
					t.Errorf("the isolated write is %q", got)
				}
				if got := dial(t, a).roundTrip("get cart:deleted\r\n"); got != "END" {
					t.Errorf("the deleted key returned: %s", got)
				}
			})
		})
	}
}
