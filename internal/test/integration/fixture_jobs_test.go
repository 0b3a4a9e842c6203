package integration_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/node"
)

// This file starts, controls and awaits jobs.

// startJob fetches the plan of a job and then starts the job. As the CLI does with --yes, it plans again
// if the topology has changed, and waits for nodes to drop old buckets.
func startJob(t *testing.T, n *node.Node, kind string, names ...string) (api.Plan, api.Job) {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(50 * time.Millisecond) {
		var p api.Plan
		var j api.Job
		req := api.JobRequest{Kind: kind, Nodes: names}
		code, text := post(t, n, "/v1/plan", req, &p)
		if code == http.StatusOK {
			req.Epoch = p.Epoch
			code, text = post(t, n, "/v1/jobs", req, &j)
		}
		if code == http.StatusOK {
			return p, j
		}
		isTemporary := strings.Contains(text, string(errcode.TopologyChanged)) || strings.Contains(text, string(errcode.CleanupPending))
		if !isTemporary || time.Now().After(until) {
			t.Fatalf("%s %v: %d %s", kind, names, code, text)
		}
	}
}

// controlJob sends a job action and returns the resulting job list.
func controlJob(t *testing.T, n *node.Node, action api.JobAction) (list api.JobList) {
	t.Helper()
	if code, text := post(t, n, "/v1/job", action, &list); code != http.StatusOK {
		t.Fatalf("%s: %d %s", action.Action, code, text)
	}
	return list
}

// setThrottle limits all jobs to rate bytes per second. 0 removes the limit.
func setThrottle(t *testing.T, n *node.Node, rate int64) {
	t.Helper()
	controlJob(t, n, api.JobAction{Action: "throttle", Throttle: rate})
}

func fetchJobs(t *testing.T, n *node.Node) (j api.JobList) {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/jobs")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&j); err != nil {
		t.Fatal(err)
	}
	return j
}

// awaitJob waits until a job has ended or satisfies until.
func awaitJob(t *testing.T, n *node.Node, id int, until func(api.Job) bool) api.Job {
	t.Helper()
	var list api.JobList
	for limit := time.Now().Add(testTimeout); time.Now().Before(limit); time.Sleep(20 * time.Millisecond) {
		list = fetchJobs(t, n)
		for _, j := range list.Ended {
			if j.ID == id {
				return j
			}
		}
		if j := list.Running; j != nil && j.ID == id && until != nil && until(*j) {
			return *j
		}
	}
	t.Fatalf("job %d did not finish: %+v", id, list.Running)
	return api.Job{}
}

func awaitJobEnd(t *testing.T, n *node.Node, id int) api.Job {
	t.Helper()
	return awaitJob(t, n, id, nil)
}
