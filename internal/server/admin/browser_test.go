package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/health/verdict"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
)

// longName is the host name of the third node. It is wider than a phone's screen.
const longName = "unkai-2.unkai.production-eu-west.svc.cluster.local:11011"

// degradedCluster is a fake cluster in three zones whose second node is down.
type degradedCluster struct {
	fakeCluster
	nodes  int
	job    *api.Job
	damage string // If set, the second node runs with this damage
}

func (c degradedCluster) Nodes(context.Context) (api.NodeList, error) {
	list := api.NodeList{Cluster: "c", Epoch: 7, Buckets: 1024, Quorum: api.Quorum{N: 3, R: 2, W: 2}, LiveReplicas: []api.LiveReplicaCount{{Replicas: 2, Buckets: 12}, {Replicas: 3, Buckets: 1012}}}
	list.FaultTolerance = &api.FaultTolerance{Nodes: c.nodes, Buckets: 1024, Unreachable: []string{"n2"}, CriticalNodes: []string{"n1", "n3"}, Zones: []string{"a", "b", "c"}}
	list.Job = c.job
	for i := 1; i <= c.nodes; i++ {
		list.Nodes = append(list.Nodes, api.Node{
			ID: fmt.Sprint("n", i), Peer: fmt.Sprintf("10.0.0.%d:11011", i), Zone: []string{"a", "b", "<b>c"}[i%3], State: "attached",
			Alive: i != 2, Present: 3072 / c.nodes, Limit: 1 << 30, Used: 1 << 20,
		})
	}
	if c.damage != "" {
		list.FaultTolerance.Damaged = []api.DamagedNode{{Node: "n2", Reason: c.damage}}
		list.Nodes[1].Alive, list.Nodes[1].Problem = true, "DAMAGED: "+c.damage
	}
	list.Nodes[2].Name, list.Retired = longName, []api.Node{{ID: "old", Name: "db9:11011"}}
	list.LastBackupAt = time.Now().Add(-3 * time.Hour).UnixMilli()
	list.Nodes[0].Process = &api.Process{CPU: 0.5, Cores: 2, MemoryBytes: 300 << 20, CertificateExpires: "2020-01-01T00:00:00Z"}
	list.Nodes[0].ServedRate = 4321
	list.Nodes[0].RedisRefusals = []api.Refusal{{Command: "<i>mset", Reason: "keys (several)", Count: 3000}}
	refusals := []api.Refusal{{Command: "<i>mset", Reason: "keys (several)", Count: 3}}
	list.Nodes[1].DownSeconds = 125
	list.Nodes[0].ClientAddresses.Redis = "<i>db:6379"
	report := &api.GatewayReport{Host: "<i>app1", Listen: ":11211", Connections: 5, RedisRefusals: refusals}
	list.Gateways, list.GatewayList = 2, []api.Gateway{{Address: "10.0.1.1", Report: report}, {Address: "10.0.1.2"}}
	list.Verdict = verdict.New(verdict.Input{
		Tolerance: list.FaultTolerance, Findings: verdict.ListFaults(list.FaultTolerance),
	})
	return list, nil
}

func (c degradedCluster) History(context.Context) (api.History, error) {
	h := api.History{SampleSeconds: 10}
	for i := 1; i <= c.nodes; i++ {
		samples := []int64{100, 200, 300}
		h.Nodes = append(h.Nodes, api.NodeHistory{
			Node: fmt.Sprint("n", i), EndedAt: time.Now().UnixMilli(), Reads: samples, Writes: samples, Failures: []int64{0, 0, 0}, ReadP99: samples, WriteP99: samples,
		})
	}
	h.Total = &api.OperationHistory{Reads: []int64{0, 0, 4000}, Writes: []int64{0, 0, 3000}, Failures: []int64{0, 0, 0}, Partial: []bool{true, false, true}}
	return h, nil
}

func (degradedCluster) SlowOperations(context.Context, time.Duration) (api.SlowLog, error) {
	return api.SlowLog{ThresholdSeconds: 0.1, Operations: []api.SlowOperation{{Node: "n1", Kind: "get", Key: "cart:<i>slow", Seconds: 0.25}, {Node: "n3", Kind: "set", Key: "stock:1", Error: "<i>no quorum"}}}, nil
}

// pageOperator reports one namespace, one index, one user and the version of the first node.
type pageOperator struct{ fakeCluster }

func (pageOperator) Namespaces(context.Context) (api.NamespaceList, error) {
	return api.NamespaceList{N: 3, Namespaces: []api.Namespace{{R: 2, W: 2, Mode: "strong"}, {Prefix: "cart:<i>", R: 1, W: 1, Mode: "always writable"}}}, nil
}

func (pageOperator) Indexes(context.Context) (api.IndexList, error) {
	return api.IndexList{Indexes: []api.Index{{Prefix: "stock:", Field: "<i>user", Progress: 0.5}}}, nil
}

func (pageOperator) Users(context.Context) (api.Users, error) {
	return api.Users{Users: []api.User{{Name: "<i>joe", Permissions: []string{"read"}}}}, nil
}

func (pageOperator) UpgradeStatus(context.Context) (api.UpgradeStatus, error) {
	return api.UpgradeStatus{Nodes: []api.NodeRelease{{Node: "n1", Version: "1.2.3"}}}, nil
}

// pageProcesses reports two nodes that differ in one setting.
type pageProcesses struct{ api.ProcessInspector }

func (pageProcesses) ConnectedGateways() []api.Gateway { return nil }

func (pageProcesses) RemoveGateways(context.Context, api.RemoveGatewaysRequest) (api.RemovedGateways, error) {
	return api.RemovedGateways{}, nil
}

func (pageProcesses) NodeSettings(context.Context) (api.SettingsList, error) {
	store := api.Setting{Name: "store", Value: "disk", IsDefault: true}
	return api.SettingsList{Nodes: []api.NodeSettings{
		{Node: "n1", Settings: []api.Setting{store, {Name: "cache", Value: "<i>4GiB"}}},
		{Node: "n3", Settings: []api.Setting{store, {Name: "cache", Value: "256MiB", IsDefault: true}}},
	}}, nil
}

const scriptValue = `<script>document.title = 'ran'</script><img src=x onerror="document.title = 'ran'">`

// itemStore is a read-only store. A key's hash is its position in sorted order, and a condition
// matches the values that contain it.
type itemStore map[string][]kv.Item

func newItemStore() itemStore {
	s := itemStore{}
	for key, value := range map[string]string{"cart:html": scriptValue, "cart:\xff/%?": "\x00\xffA", "cart:" + strings.Repeat("x", 240): "", "cart:huge": strings.Repeat("é", 1<<20), "..": "two dots"} {
		s[key] = []kv.Item{{CAS: 1, Value: []byte(value), Flags: 42, Expiry: 90_001}}
	}
	s["cart:zset"] = []kv.Item{{CAS: 1, Flags: rediskey.SortedSetFlags, Value: rediskey.AppendScored(nil, rediskey.Scored{Member: []byte("<i>joe"), Score: 12.5})}}
	s["cart:list"] = []kv.Item{{CAS: 1, Flags: rediskey.ListFlags, Value: rediskey.AppendMembers(nil, make([]byte, 200), []byte("second"), make([]byte, 2<<20))}}
	s["cart:both"] = []kv.Item{{CAS: 1, Value: []byte("apples")}, {CAS: 1, Value: []byte("<i>pears")}}
	for i := range 60 {
		s[fmt.Sprintf("stock:%02d", i)] = []kv.Item{{CAS: 1, Value: fmt.Appendf(nil, "user=a&b %02d", i)}}
	}
	return s
}

func (s itemStore) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	var page kv.Page
	for _, key := range slices.Sorted(maps.Keys(s))[q.First:] {
		if q.Limit > 0 && len(page.Keys) == q.Limit {
			page.Next += q.First
			return page, nil
		}
		page.Next++
		item := s[key][0]
		hasPrefix := len(q.Prefixes) == 0 || strings.HasPrefix(key, string(q.Prefixes[0]))
		if hasPrefix && bytes.Contains(item.Value, []byte(strings.Join(q.Where, ""))) {
			page.Keys = append(page.Keys, kv.Listed{Key: []byte(key), Item: item, Size: len(item.Value)})
		}
	}
	page.Done = true
	return page, nil
}

func (itemStore) EstimateCount(context.Context, [][]byte) (kv.Count, error) {
	return kv.Count{}, errors.ErrUnsupported
}

// newPageServer returns a server that requires authentication. The password of every user is
// "secret". Without a cluster, the server is a gateway.
func newPageServer(t *testing.T, cluster api.ClusterInspector) *Server {
	t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	top := &topology.Topology{AuthRequired: true, Users: []topology.User{
		{Name: "app", Permissions: access.Read, Prefixes: [][]byte{[]byte("cart:")}, PasswordHash: string(hash)},
		{Name: "clerk", Permissions: access.Read, Prefixes: [][]byte{[]byte("stock:")}, PasswordHash: string(hash)},
		{Name: "ops", Grant: access.FullAccess, PasswordHash: string(hash)},
		{Name: "watcher", Permissions: access.Monitor, PasswordHash: string(hash)},
	}}
	log, items := slog.New(slog.DiscardHandler), newItemStore()
	clients := frontendtest.New(frontend.Config{
		Lister: items, Now: func() int64 { return 1 }, Log: log,
		Handler: opHandler(func(op *kv.Op) kv.Result {
			if op.Kind != kv.Get {
				t.Errorf("a write to %q reached the store", op.Key)
			}
			if all := items[string(op.Key)]; all != nil {
				return kv.Result{Item: all[0], Siblings: all[1:], Size: len(all[0].Value)}
			}
			return kv.Result{Status: kv.Miss}
		}),
	})
	return New(Config{
		Status: fixedStatus(servingStatus()), Cluster: cluster, Operator: pageOperator{}, Processes: pageProcesses{}, Clients: func() *frontend.Server { return clients },
		Authenticator: auth.New(auth.Config{Topology: func() *topology.Topology { return top }}), Hosts: []string{"store.example", "example.com"}, Log: log,
		Events: func(context.Context) (api.EventList, error) {
			return api.EventList{Events: []api.Event{{Kind: api.EventAudit, Action: "user add", Target: "<i>ann", User: "<i>joe", Client: "10.0.1.1:50000", Outcome: api.OutcomeDenied, Error: "<i>no"}}}, nil
		},
	})
}

// pageSite serves a page server to a browser that has logged in, and records the responses.
type pageSite struct {
	url      string
	mu       sync.Mutex
	statuses map[string][]int // By path
}

// statusRecorder reports the status of an explicit WriteHeader call, before the client can see it.
type statusRecorder struct {
	http.ResponseWriter
	record func(status int)
}

func (w statusRecorder) WriteHeader(status int) {
	w.record(status)
	w.Header().Del("WWW-Authenticate") // The browser behaves as if the user had canceled the login dialog.
	w.ResponseWriter.WriteHeader(status)
}

func startPageSite(t *testing.T, cluster degradedCluster, user string) *pageSite {
	t.Helper()
	s, site := newPageServer(t, cluster), &pageSite{statuses: map[string][]int{}}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.SetBasicAuth(user, "secret")
		s.http.Handler.ServeHTTP(statusRecorder{w, func(status int) {
			site.mu.Lock()
			defer site.mu.Unlock()
			site.statuses[r.URL.Path] = append(site.statuses[r.URL.Path], status)
		}}, r)
	}))
	t.Cleanup(web.Close)
	site.url = web.URL
	return site
}

// countResponses counts the responses with a status, for the paths with a prefix.
func (s *pageSite) countResponses(prefix string, status int) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for path, statuses := range s.statuses {
		for _, got := range statuses {
			if got == status && strings.HasPrefix(path, prefix) {
				n++
			}
		}
	}
	return n
}

// The subtests share one browser, whose window is 390 pixels wide.
func TestPageInABrowser(t *testing.T) {
	testenv.SkipIfShort(t)
	b := startBrowser(t)
	t.Run("overview", func(t *testing.T) { testOverview(t, b) })
	t.Run("disasters", func(t *testing.T) { testDisasters(t, b) })
	t.Run("tables", func(t *testing.T) { testTables(t, b) })
	t.Run("key browser", func(t *testing.T) { testKeyBrowser(t, b) })
	t.Run("restricted users", func(t *testing.T) { testRestrictedUsers(t, b) })
	t.Run("TLS", func(t *testing.T) { testTLS(t, b) })
	t.Run("reverse proxy", func(t *testing.T) { testReverseProxy(t, b) })
	t.Run("links to other hosts", func(t *testing.T) { testLinksToOtherHosts(t, b) })
	t.Run("grid", func(t *testing.T) { testGrid(t, b) })
	t.Run("foreign origins", func(t *testing.T) { testForeignOrigins(t, b) })
}

// The page shows the problem, the time to repair it, and every node of a small or large cluster.
func testOverview(t *testing.T, b *browser) {
	for _, c := range []struct {
		nodes    int
		cells    string
		job      *api.Job
		wantText []string
	}{
		{3, "0", &api.Job{Kind: "replace", State: api.JobRunning, ExpectedSeconds: 75}, []string{"25 %", "300 MiB", "4,321", "About 1m15s in total", "1 of 3 nodes is down", "Tolerates no further failure", "✕ 10.0.0.2:11011", "▲ 10.0.0.1:11011", "▲ " + longName, "12 buckets: 2 of 3", "version 1.2.3", "version unknown"}},
		{256, "256", &api.Job{Kind: "replace", State: api.JobRunning, ExpectedSeconds: 75, SecondsLeft: 62}, []string{"\n1m2s\n", "1 of 256 nodes is down", "any 1 of 253 nodes", "safe to restart: 253", "1.2.3 on 1 node"}},
	} {
		b.open(t, startPageSite(t, degradedCluster{nodes: c.nodes, job: c.job}, "ops").url)
		b.waitForText(t, append(c.wantText, "<b>c", "<I>MSET 3,003 times: keys (several)", "down for 2m5s",
			"3h0m ago", "Expired", "Retired: db9:11011", "Operations/s: at least 700", "Errors: unknown",
			"Connections: at least 5", "<i>app1", "10.0.1.2", "0.5 ms", "cart:7", "reported by ")...)
		if got := b.evaluate(t, `document.querySelectorAll('span.cell').length`); got != c.cells {
			t.Errorf("%d nodes: got %s cells, want %s", c.nodes, got, c.cells)
		}
	}
	if got := b.evaluate(t, `document.querySelectorAll('[title="10.0.0.256:11011: up"]').length`); got != "1" {
		t.Errorf("got %s cells for the last node", got)
	}
}

func testDisasters(t *testing.T, b *browser) {
	b.open(t, startPageSite(t, degradedCluster{nodes: 3, damage: "<i>no store"}, "ops").url)
	b.waitForText(t, "1 of 3 nodes is damaged", "<i>no store; keep its files", "[store_damaged]", "A node cannot use its store")
}

func testTables(t *testing.T, b *browser) {
	b.open(t, startPageSite(t, degradedCluster{nodes: 3}, "ops").url+"/#configuration")
	if text := b.waitForText(t, "cart:<i>", "always writable", "N=3 R=1 W=1", "unknown", "<i>user", "building, 50 %", "<i>joe", "<i>db:6379", "<i>4GiB on 10.0.0.1:11011", "1 setting at the default"); strings.Contains(text, "0 B") {
		t.Errorf("an unknown size appears as zero:\n%s", text)
	}
	b.click(t, "Slow log")
	b.waitForText(t, "cart:<i>slow", "250 ms", "failed: <i>no quorum", longName)
	b.click(t, "Events")
	b.waitForText(t, "user add <i>ann", "<i>joe", "10.0.1.1:50000", "denied: <i>no")
}

func testKeyBrowser(t *testing.T, b *browser) {
	b.open(t, startPageSite(t, degradedCluster{nodes: 3}, "ops").url+"/#keys")
	b.waitForText(t, "50 keys on this page")
	for key, want := range map[string][]string{
		"cart:html":    {scriptValue, "TTL: 1m30s", "Flags: 42"},
		`cart:\xff/%?`: {"binary", "00 ff 41"},
		"cart:huge":    {"Size: 2 MiB", "ééé", "Showing the first 64 KiB"},
		"cart:zset":    {"Redis sorted set", "<i>joe", "12.5"},
		"cart:list":    {"Redis list", "second", "Showing the first 2 rows"},
		"cart:both":    {"2 siblings", "apples", "<i>pears"},
		"..":           {"two dots"},

		"cart:" + strings.Repeat("x", 240): {"The value is empty"},
	} {
		b.click(t, key)
		b.waitForText(t, want...)
		if got := b.evaluate(t, `document.querySelectorAll('#keys-view :is(script, img, i)').length`); got != "0" {
			t.Errorf("%s: the value became %s elements", key, got)
		}
	}
	b.click(t, "Next page")
	b.waitForText(t, "18 keys on this page", "stock:59")
	b.click(t, "Previous page")
	b.waitForText(t, "50 keys on this page")
	b.evaluate(t, `[document.querySelector('#prefix').value = 'stock:', document.querySelector('#conditions input').value = 'user=a&b 5']`)
	b.click(t, "List keys")
	b.waitForText(t, "10 keys", "stock:50")
	b.click(t, "Get key")
	b.waitForText(t, "no such key")
}

func testRestrictedUsers(t *testing.T, b *browser) {
	site, start := startPageSite(t, degradedCluster{nodes: 3}, "app"), time.Now()
	b.open(t, site.url+"/#keys?key=stock:01")
	if text := b.waitForText(t, "requires the monitor permission", "7 keys", "cart:html", "you may not read this key"); strings.Contains(text, "stock:02") {
		t.Errorf("the page lists a key outside the user's prefix:\n%s", text)
	}
	b.click(t, "Configuration")
	b.waitForText(t, "always writable", "This section requires the monitor permission", "This section requires the operate permission")
	if n := site.countResponses("/v1/nodes", 403); n < 1 || n > 1+int(time.Since(start)/(10*time.Second)) {
		t.Errorf("the page sent a denied request %d times", n)
	}

	b.open(t, startPageSite(t, degradedCluster{nodes: 3}, "watcher").url+"/#slow")
	b.waitForText(t, "hidden: requires read permission")
	b.click(t, "Events")
	b.waitForText(t, "Audit events are hidden")
	b.click(t, "Keys")
	b.waitForText(t, "you may not read these keys")

	site = startPageSite(t, degradedCluster{nodes: 3}, "stranger")
	b.open(t, site.url+"/#keys")
	b.waitForText(t, "enter a username and password", "Reload the page to log in")
	b.click(t, "Events")
	b.waitForText(t, "Recent events", "Reload the page to log in")
	if n := site.countResponses("/", 401); n != 1 {
		t.Errorf("the browser would have prompted %d times", n)
	}
}

// Another port of the same host and a rebound name cannot read keys, and the page itself cannot write.
func testForeignOrigins(t *testing.T, b *browser) {
	site := startPageSite(t, degradedCluster{nodes: 3}, "ops")
	foreign := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>another application") }))
	defer foreign.Close()
	value := site.url + keysPath + "cart:html"
	fetch := func(url, options string) string {
		return b.evaluate(t, fmt.Sprintf(`fetch(%q, %s).then(r => r.status, () => 'blocked')`, url, options))
	}
	b.open(t, foreign.URL)
	b.waitForText(t, "another application")
	for _, url := range []string{value, site.url + "/v1/keys"} {
		for _, options := range []string{`{}`, `{mode: 'no-cors'}`, `{headers: {'Unkai-Page': '1'}}`, `{method: 'DELETE'}`} {
			if got := fetch(url, options); got != "blocked" {
				t.Errorf("fetch(%s, %s) from another port: got %s", url, options, got)
			}
		}
	}
	b.evaluate(t, fmt.Sprintf(`new Promise(onload => document.body.append(Object.assign(document.createElement('iframe'), {src: %q, onload})))`, site.url+"/#keys?key=cart:html"))
	b.evaluate(t, fmt.Sprintf(`new Promise(onload => document.body.append(Object.assign(document.createElement('iframe'), {src: %q, onload})))`, value))

	b.open(t, strings.Replace(site.url, "127.0.0.1", "rebound.example", 1))
	b.waitForText(t, "unknown host name")
	if got := fetch(keysPath+"cart:html", `{headers: {'Unkai-Page': '1'}}`); got != "421" {
		t.Errorf("DNS rebinding: got %s, want 421", got)
	}

	b.open(t, site.url)
	b.waitForText(t, "reported by")
	for _, method := range []string{"PUT", "DELETE"} {
		if got := fetch(value, `{method: '`+method+`', headers: {'Unkai-Page': '1'}}`); got != "403" {
			t.Errorf("%s from the page: got %s, want 403", method, got)
		}
	}
	if n := site.countResponses(keysPath, 200); n != 0 {
		t.Errorf("the server sent the value %d times", n)
	}
}

func (pageProcesses) ListUserClients(context.Context) map[string][]api.UserClients { return nil }
