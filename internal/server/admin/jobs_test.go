package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
)

func (fakeCluster) PlanJob(_ context.Context, req api.JobRequest) (api.Plan, error) {
	if req.Kind == "dance" {
		return api.Plan{}, fmt.Errorf("%w: no kind of change", api.ErrBadRequest)
	}
	return api.Plan{Kind: req.Kind, Nodes: req.Nodes}, nil
}

func (fakeCluster) StartJob(_ context.Context, req api.JobRequest) (api.Job, error) {
	if req.Epoch != 7 {
		return api.Job{}, fmt.Errorf("%w: the cluster has changed", api.ErrConflict)
	}
	return api.Job{ID: 3, Kind: req.Kind, State: api.JobRunning}, nil
}

func (fakeCluster) Jobs(context.Context) (api.JobList, error) { return api.JobList{Epoch: 7}, nil }

func (fakeCluster) ControlJob(_ context.Context, action api.JobAction) (api.JobList, error) {
	if action.Action == "pause" {
		return api.JobList{}, errors.New("too few managers")
	}
	return api.JobList{Epoch: 8, Throttle: action.Throttle}, nil
}

func (fakeCluster) StartRepair(_ context.Context, req api.RepairRequest) (api.RepairReport, error) {
	if req.Bucket == nil {
		return api.RepairReport{}, fmt.Errorf("%w: 4 repairs are under way already", api.ErrConflict)
	}
	return api.RepairReport{ID: "a1", Buckets: 1, Running: true}, nil
}

func (fakeCluster) RepairProgress(_ context.Context, id string) (api.RepairReport, error) {
	if id == "x" {
		return api.RepairReport{}, fmt.Errorf("%w: not the id of a repair", api.ErrBadRequest)
	}
	return api.RepairReport{ID: id, Equal: 7}, nil
}

func (fakeCluster) UpgradeStatus(context.Context) (api.UpgradeStatus, error) {
	return api.UpgradeStatus{FeatureLevel: 1, NextLevel: 2, Nodes: []api.NodeRelease{{Node: "n1", FeatureLevel: 2}}}, nil
}

func (fakeCluster) Namespaces(context.Context) (api.NamespaceList, error) {
	return api.NamespaceList{Namespaces: []api.Namespace{{R: 2, W: 2, Mode: "strong"}}}, nil
}

func (fakeCluster) SetNamespace(_ context.Context, req api.NamespaceRequest) (api.NamespaceList, error) {
	return api.NamespaceList{}, fmt.Errorf("%w: 7 or more keys begin with %q", api.ErrConflict, req.Prefix)
}
func (fakeCluster) Indexes(context.Context) (api.IndexList, error) { return api.IndexList{}, nil }
func (fakeCluster) ChangeIndexes(context.Context, api.IndexRequest) (api.IndexList, error) {
	return api.IndexList{}, nil
}
func (fakeCluster) Users(context.Context) (api.Users, error) { return api.Users{}, nil }
func (fakeCluster) ChangeUsers(context.Context, api.UserRequest) (api.Users, error) {
	return api.Users{}, api.ErrBadRequest
}

func (fakeCluster) FinishUpgrade(_ context.Context, req api.FinishUpgradeRequest) (api.UpgradeStatus, error) {
	if req.FeatureLevel != 2 {
		return api.UpgradeStatus{}, fmt.Errorf("%w: node n2 runs an earlier release", api.ErrConflict)
	}
	return api.UpgradeStatus{FeatureLevel: 2, NextLevel: 2}, nil
}

func TestRepairAndUpgradeRoutes(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for path, want := range map[string]struct {
		code     int
		wantBody string
	}{
		"/v1/repair?id=x": {400, "not the id"}, "/v1/repair": {200, `"id": ""`}, "/v1/repair?id=b2": {200, `"equal": 7`},
		"/v1/upgrade": {200, `"next": 2`},
	} {
		w := httptest.NewRecorder()
		s.http.Handler.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != want.code || !strings.Contains(w.Body.String(), want.wantBody) {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

func TestJobRoutes(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for _, test := range []struct {
		path, kind, body string
		code             int
		wantBody         string
	}{
		{"/v1/plan", "application/json", `{"kind":"detach","nodes":["n1"]}`, 200, `"n1"`},
		{"/v1/plan", "application/json; charset=utf-8", `{"kind":"dance"}`, 400, "no kind of change"},
		{"/v1/plan", "text/plain", `{"kind":"detach"}`, 400, "Content-Type"}, // A cross-origin page can send this type.
		{"/v1/plan", "", `{"kind":"detach"}`, 400, "Content-Type"},
		{"/v1/plan", "application/json", `{"kind":"detach","what":1}`, 400, "what"},
		{"/v1/plan", "application/json", `{"kind":"detach"} x`, 400, "after the JSON"},
		{"/v1/plan", "application/json", ``, 400, "EOF"},
		{"/v1/plan", "application/json", `{"kind":"` + strings.Repeat("x", maxJSONBody) + `"}`, 400, "too large"},
		{"/v1/jobs", "application/json", `{"kind":"detach","epoch":7}`, 200, `"id": 3`},
		{"/v1/jobs", "application/json", `{"kind":"detach","epoch":6}`, 409, "has changed"},
		{"/v1/job", "application/json", `{"do":"throttle","throttle":5}`, 200, `"throttle": 5`},
		{"/v1/job", "application/json", `{"do":"throttle","throttle":0}`, 200, `"throttle": 0`},
		{"/v1/job", "application/json", `{"do":"throttle"}`, 400, "is required"},
		{"/v1/repair", "application/json", `{"bucket":3}`, 200, `"id": "a1"`},
		{"/v1/repair", "application/json", `{}`, 409, "under way already"},
		{"/v1/repair", "text/plain", `{}`, 400, "Content-Type"},
		{"/v1/job", "application/json", `{"do":"pause"}`, 503, "too few managers"},
	} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", test.path, strings.NewReader(test.body))
		if test.kind != "" {
			r.Header.Set("Content-Type", test.kind)
		}
		s.http.Handler.ServeHTTP(w, r)
		if w.Code != test.code || !strings.Contains(w.Body.String(), test.wantBody) {
			t.Errorf("%s %.40s: %d %s", test.path, test.body, w.Code, w.Body)
		}
	}
}

// With DNS rebinding, a page is same-origin and can send any content type. The browser's headers
// still identify it.
func TestJobRoutesRejectWebPages(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for _, path := range []string{"/v1/plan", "/v1/jobs", "/v1/job", "/v1/repair"} {
		for header, value := range map[string]string{"Origin": "http://example.com", "Sec-Fetch-Site": "same-origin"} {
			w := httptest.NewRecorder()
			r := httptest.NewRequest("POST", path, strings.NewReader(`{}`))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set(header, value)
			s.http.Handler.ServeHTTP(w, r)
			if w.Code != 400 || !strings.Contains(w.Body.String(), "from browsers") {
				t.Errorf("%s with %s: %d %s", path, header, w.Code, w.Body)
			}
		}
	}
}

// A client that means to limit a change must not get the whole change.
func TestChangesRejectMisleadingRequests(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	for _, test := range []struct{ path, body, want string }{
		{"/v1/jobs?dry_run=true", `{}`, "no query parameters"},
		{"/v1/namespaces?dry_run=true", `{}`, "no query parameters"},
		{"/v1/namespaces", `{"do":"set","evict":true}`, "prefix is required"},
	} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", test.path, strings.NewReader(test.body))
		r.Header.Set("Content-Type", "application/json")
		s.http.Handler.ServeHTTP(w, r)
		if w.Code != 400 || !strings.Contains(w.Body.String(), test.want) {
			t.Errorf("%s: %d %s", test.path, w.Code, w.Body)
		}
	}
}
