package admin

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
	"unkai/internal/security/auth"
)

type impairedCluster struct {
	fakeCluster
	tolerance *api.FaultTolerance
}

func (c impairedCluster) Nodes(context.Context) (api.NodeList, error) {
	return api.NodeList{FaultTolerance: c.tolerance}, nil
}

func TestOnlyReadersSeeTheKeyOfAnImpairment(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	top := &topology.Topology{AuthRequired: true, Users: []topology.User{
		{Name: "ops", Grant: access.FullAccess, PasswordHash: string(hash)},
		{Name: "watcher", Permissions: access.Monitor, PasswordHash: string(hash)},
	}}
	status := servingStatus()
	status.FaultTolerance.Impaired = []api.Impairment{{Node: "a", Task: "siblings", Key: "session:1"}}
	status.NodeHealth = status.FaultTolerance.NodeHealth
	s := New(Config{
		Status: fixedStatus(status), Cluster: impairedCluster{tolerance: status.FaultTolerance}, Operator: fakeCluster{},
		Authenticator: auth.New(auth.Config{Topology: func() *topology.Topology { return top }}), Log: slog.New(slog.DiscardHandler),
	})
	for _, path := range []string{"/v1/status", "/v1/nodes", "/readyz", "/metrics"} {
		for _, user := range []string{"watcher", "ops"} {
			r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
			r.SetBasicAuth(user, "secret")
			s.http.Handler.ServeHTTP(w, r)
			wantsKey := user == "ops" && strings.HasPrefix(path, "/v1/")
			if w.Code != 200 || strings.Contains(w.Body.String(), "session:1") != wantsKey {
				t.Errorf("%s for %s: %d %s", path, user, w.Code, w.Body)
			}
		}
	}
}

func TestDiagnosticsOmitTheKeyOfAnImpairment(t *testing.T) {
	status := servingStatus()
	status.FaultTolerance.Impaired = []api.Impairment{{Node: "a", Task: "siblings", Key: "session:1"}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Ends the CPU profile at once
	got := string(CollectDiagnostics(ctx, fixedStatus(status), nil, nil).Status)
	if !strings.Contains(got, `"task":"siblings"`) || strings.Contains(got, "session:1") {
		t.Errorf("want the impairment without its key, got %s", got)
	}
}

// A handler that hides keys reuses the grant from the check of its route's permission.
func TestRedactedRoutesAuthenticateOnce(t *testing.T) {
	top := &topology.Topology{}
	lookups := 0 // Each authentication reads the topology.
	getTopology := func() *topology.Topology {
		lookups++
		return top
	}
	s := New(Config{
		Status: fixedStatus(servingStatus()), Cluster: fakeCluster{}, Operator: fakeCluster{},
		Authenticator: auth.New(auth.Config{Topology: getTopology, TrustedNetwork: true}),
		Hosts:         []string{"example.com"},
		Log:           slog.New(slog.DiscardHandler),
	})
	countLookups := func(path string) int {
		lookups = 0
		if w := doRequest(s, "GET", path); w.Code != 200 {
			t.Fatalf("%s: %d %s", path, w.Code, w.Body)
		}
		return lookups
	}
	want := countLookups("/metrics") // Its handler needs no grant.
	for _, path := range []string{"/v1/status", "/v1/nodes", "/v1/hot", "/v1/slow"} {
		if got := countLookups(path); got != want {
			t.Errorf("%s read the topology %d times, want %d", path, got, want)
		}
	}
}

type binaryKeyCluster struct{ fakeCluster }

func (binaryKeyCluster) HotKeys(context.Context) (api.HotKeys, error) {
	return api.HotKeys{Keys: []api.HotKey{{Key: "id\xff"}, {Key: "text"}}}, nil
}

func (binaryKeyCluster) SlowOperations(context.Context, time.Duration) (api.SlowLog, error) {
	return api.SlowLog{Operations: []api.SlowOperation{{Key: "id\xff"}, {Key: "text"}}}, nil
}

func TestOnlyReadersSeeBinaryKeysInBase64(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	top := &topology.Topology{AuthRequired: true, Users: []topology.User{
		{Name: "ops", Grant: access.FullAccess, PasswordHash: string(hash)},
		{Name: "watcher", Permissions: access.Monitor, PasswordHash: string(hash)},
	}}
	s := New(Config{
		Status: fixedStatus(servingStatus()), Cluster: binaryKeyCluster{}, Operator: fakeCluster{},
		Authenticator: auth.New(auth.Config{Topology: func() *topology.Topology { return top }}), Log: slog.New(slog.DiscardHandler),
	})
	for _, path := range []string{"/v1/hot", "/v1/slow"} {
		for user, want := range map[string]int{"watcher": 0, "ops": 1} {
			r := httptest.NewRequest("GET", path, nil)
			r.SetBasicAuth(user, "secret")
			w := httptest.NewRecorder()
			s.http.Handler.ServeHTTP(w, r)
			for _, text := range []string{`"key": "id`, `"key_base64"`, `"aWT/"`} {
				if w.Code != 200 || strings.Count(w.Body.String(), text) != want {
					t.Errorf("%s for %s: want %d of %s, got %d %s", path, user, want, text, w.Code, w.Body)
				}
			}
		}
	}
}

type flushedCluster struct{ fakeCluster }

func (flushedCluster) Namespaces(context.Context) (api.NamespaceList, error) {
	return api.NamespaceList{Flushes: []api.Flush{{Prefix: []byte("app2:session"), Epoch: 7}}}, nil
}

// A flushed prefix can be a whole key, so only a user who may copy all keys sees it.
func TestOnlyBackupsSeeFlushedPrefixes(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	top := &topology.Topology{AuthRequired: true, Users: []topology.User{
		{Name: "app1", Permissions: access.Read, Prefixes: [][]byte{[]byte("app1:")}, PasswordHash: string(hash)},
		{Name: "backup", Permissions: access.Backup, PasswordHash: string(hash)},
		{Name: "ops", Permissions: access.Operate, PasswordHash: string(hash)},
		{Name: "watcher", Permissions: access.Monitor, PasswordHash: string(hash)},
	}}
	s := New(Config{
		Status: fixedStatus(servingStatus()), Cluster: fakeCluster{}, Operator: flushedCluster{},
		Authenticator: auth.New(auth.Config{Topology: func() *topology.Topology { return top }}),
		Log:           slog.New(slog.DiscardHandler),
	})
	for user, want := range map[string]bool{"ops": true, "backup": true, "watcher": false, "app1": false} {
		r, w := httptest.NewRequest("GET", "/v1/namespaces", nil), httptest.NewRecorder()
		r.SetBasicAuth(user, "secret")
		s.http.Handler.ServeHTTP(w, r)
		if w.Code != 200 || strings.Contains(w.Body.String(), "flushes") != want {
			t.Errorf("%s: %d %s", user, w.Code, w.Body)
		}
	}
}
