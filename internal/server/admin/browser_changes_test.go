package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/rediskey"
	"unkai/internal/test/testenv"
)

// scriptedSite is a page server whose responses a test changes while the page is open.
type scriptedSite struct {
	url    string
	server *Server

	mu       sync.Mutex
	user     string
	handlers map[string]http.HandlerFunc // By path; "" overrides all paths
}

// healthyNodes is a response of /v1/nodes, in which %s stands for further nodes.
const healthyNodes = `{"healthy": true, "health": "healthy", "headline": "all is well", "findings": [],
	"buckets": 64, "quorum": {"n": 2}, "answering": [],
	"survival": {"nodes": 2, "away": [], "needed": [], "reads": {"nodes": 1}, "writes": {"nodes": 1}}, "nodes": [%s
	{"id": "n1", "name": "db1:11011", "peer": "10.0.0.1:11011", "http": "[::]:11080", "listen": ":1", "alive": true,
		"state": "attached", "present": 64, "leaving": 0, "items": 120, "bytes": 2048, "used": 0, "connections": 0},
	{"id": "n2", "name": "db2:11011", "peer": "10.0.0.2:11011", "http": "[::]:11080", "listen": ":1", "alive": true,
		"state": "attached", "present": 64, "leaving": 0, "items": 120, "bytes": 2048, "used": 0, "connections": 0}]}`

func startScriptedSite(t *testing.T) *scriptedSite {
	t.Helper()
	s := &scriptedSite{server: newPageServer(t, degradedCluster{nodes: 3}), user: "ops"}
	s.handlers = map[string]http.HandlerFunc{}
	web := httptest.NewServer(s)
	t.Cleanup(web.Close)
	s.url = web.URL
	return s
}

// startHealthySite starts a site whose responding node is db1 of healthyNodes.
func startHealthySite(t *testing.T) *scriptedSite {
	s := startScriptedSite(t)
	s.respond("/v1/nodes", fmt.Sprintf(healthyNodes, ""))
	s.respond("/v1/status", `{"node": "n1"}`)
	return s
}

func (s *scriptedSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	r.SetBasicAuth(s.user, "secret")
	all, own := s.handlers[""], s.handlers[r.URL.Path]
	s.mu.Unlock()
	switch {
	case all != nil:
		all(w, r)
	case own != nil:
		own(w, r)
	default:
		s.server.http.Handler.ServeHTTP(statusRecorder{w, func(int) {}}, r)
	}
}

// handle overrides a path. A nil handler restores it.
func (s *scriptedSite) handle(path string, h http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handlers[path] = h
}

func (s *scriptedSite) respond(path, body string) {
	s.handle(path, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
}

func (s *scriptedSite) setUser(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.user = name
}

// advanceClock moves the page's clock forward, and starts a refresh unless one is running.
func (b *browser) advanceClock(t *testing.T, seconds int) {
	t.Helper()
	b.evaluate(t, fmt.Sprintf(`(now => { Date.now = () => now() + %d; refresh() })(Date.now)`, 1000*seconds))
}

// setHidden acts as if the user had left or reopened the browser's tab.
func (b *browser) setHidden(t *testing.T, isHidden bool) {
	t.Helper()
	b.evaluate(t, fmt.Sprintf(`Object.defineProperty(document, 'hidden', {value: %t, configurable: true})
		.dispatchEvent(new Event('visibilitychange'))`, isHidden))
}

func (b *browser) expectValue(t *testing.T, expression, want string) {
	t.Helper()
	if got := b.evaluate(t, expression); got != want {
		t.Errorf("%s is %q, want %q", expression, got, want)
	}
}

func expectNoText(t *testing.T, visible string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(visible, text) {
			t.Errorf("the page shows %q:\n%.3000s", text, visible)
		}
	}
}

// The page stays correct while its node, the cluster and the user's permissions change.
func TestPageFollowsChanges(t *testing.T) {
	testenv.SkipIfShort(t)
	b := startBrowser(t)
	t.Run("outage", func(t *testing.T) { testOutage(t, b) })
	t.Run("hung node", func(t *testing.T) { testHungNode(t, b) })
	t.Run("permissions", func(t *testing.T) { testPermissionChanges(t, b) })
	t.Run("pending login", func(t *testing.T) { testPendingLogin(t, b) })
	t.Run("keys after a failure", func(t *testing.T) { testKeysAfterFailure(t, b) })
	t.Run("revoked prefix", func(t *testing.T) { testRevokedPrefix(t, b) })
	t.Run("moved key", func(t *testing.T) { testMovedKey(t, b) })
	t.Run("contrast", func(t *testing.T) { testContrast(t, b) })
	t.Run("new node", func(t *testing.T) { testNewNode(t, b) })
}

func testOutage(t *testing.T, b *browser) {
	proxyPage := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "<html><h1>Bad Gateway")
		}
	}
	for _, outage := range []http.HandlerFunc{
		dropConnection,
		proxyPage(http.StatusBadGateway),
		proxyPage(http.StatusOK),
	} {
		site := startHealthySite(t)
		b.open(t, site.url)
		b.waitForText(t, "Healthy", "Fault tolerance")
		site.handle("", outage)
		b.advanceClock(t, 0)
		b.waitForText(t, "db1:11011 does not respond")
		b.setHidden(t, true)
		b.advanceClock(t, 3600)
		b.setHidden(t, false)
		expectNoText(t, b.waitForText(t, "no response for 1h0m"), "Healthy", "Bad Gateway")
		b.expectValue(t, `[...document.querySelectorAll('#health a')].map(a => a.href)`, "http://db2:11080/")

		for _, tab := range []string{"Slow log", "Events", "Configuration", "Keys"} {
			b.click(t, tab)
			b.waitForText(t, "does not respond", "No response")
		}
		site.handle("", nil)
		b.advanceClock(t, 0)
		expectNoText(t, b.waitForText(t, "Healthy", "cart:html"), "No response")
	}

	site := startHealthySite(t)
	b.open(t, site.url+"/#slow")
	b.waitForText(t, "Healthy")
	site.handle("", func(w http.ResponseWriter, _ *http.Request) {
		site.server.writeError(w, httpError{errcode.NotReady, "not ready: starting"})
	})
	b.click(t, "Overview")
	b.waitForText(t, "This node is not ready", "db2:11011", "The overview is unavailable")
}

func testHungNode(t *testing.T, b *browser) {
	site := startHealthySite(t)
	b.open(t, site.url)
	b.waitForText(t, "Healthy")
	b.setHidden(t, true)
	site.handle("", func(http.ResponseWriter, *http.Request) { <-t.Context().Done() })
	b.advanceClock(t, 100)
	b.setHidden(t, false)
	expectNoText(t, b.waitForText(t, "Unkai"), "Healthy")
	b.advanceClock(t, 20)
	b.waitForText(t, "db1:11011 does not respond", "no response for 2m")
	b.click(t, "Events")
	b.waitForText(t, "Loading")
	b.click(t, "Overview")
	b.waitForText(t, "Fault tolerance")
}

func testPermissionChanges(t *testing.T, b *browser) {
	site := startScriptedSite(t)
	site.setUser("app")
	b.open(t, site.url)
	b.waitForText(t, "Cluster status is hidden")
	site.setUser("ops")
	b.advanceClock(t, 10)
	b.waitForText(t, "Fault tolerance", "cart:7")

	secrets := map[string]string{"#keys?key=cart:both": "apples", "#configuration": "<i>joe", "#slow": "cart:<i>"}
	for tab, secret := range secrets {
		site := startScriptedSite(t)
		b.open(t, site.url+"/"+tab)
		b.waitForText(t, secret, "reported by")
		site.setUser("removed")
		b.advanceClock(t, 10)
		visible := b.waitForText(t, "enter a username and password", "Reload the page to log in")
		expectNoText(t, visible, secret, "cart:html", "3 nodes")
	}
}

// A new node has no history, so all earlier totals are partial. It also sorts before the other nodes.
func testNewNode(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respond("/v1/history", `{"seconds": 10, "nodes": [], "total": {
		"reads": [0, 0, 0, 0, 0, 0], "failures": [0, 0, 0, 0, 0, 0],
		"writes": [0, 1000, 0, 0, 1000, 0], "write_p99_us": [0, 1000, 0, 0, 1000, 0],
		"partial": [true, true, true, true, true, false]}}`)
	b.open(t, site.url)
	b.waitForText(t, "Operations/s: 0")
	const heights = `[...document.querySelectorAll('svg[aria-label^=%s] polyline.b')]
		.map(line => [...line.points].map(p => p.y).join(' '))`
	b.expectValue(t, fmt.Sprintf(heights, "Operations"), "75 10 75 75 10 75")
	b.expectValue(t, fmt.Sprintf(heights, "p99"), "10 10,10 10")

	b.evaluate(t, `document.querySelector('#node-filter').value = 'n2'`)
	site.respond("/v1/nodes", fmt.Sprintf(healthyNodes, `{"id": "n0", "name": "db0:11011", "peer": "", "present": 0},`))
	b.advanceClock(t, 0)
	b.waitForText(t, "db0:11011")
	b.expectValue(t, `document.querySelector('#node-filter').value`, "n2")
}

// Causes, counts, keys and jobs appear in a form that the user can recognize and use.
func TestPageNamesWhatItShows(t *testing.T) {
	testenv.SkipIfShort(t)
	b := startBrowser(t)
	t.Run("verdict", func(t *testing.T) { testVerdict(t, b) })
	t.Run("key count", func(t *testing.T) { testKeyCount(t, b) })
	t.Run("inexact key count", func(t *testing.T) { testInexactKeyCount(t, b) })
	t.Run("namespaces", func(t *testing.T) { testNamespaceNotes(t, b) })
	t.Run("gateways", func(t *testing.T) { testGatewayRows(t, b) })
	t.Run("missing figures", func(t *testing.T) { testMissingFigures(t, b) })
	t.Run("events", func(t *testing.T) { testEventNames(t, b) })
	t.Run("locate", func(t *testing.T) { testLocate(t, b) })
	t.Run("reported keys", func(t *testing.T) { testReportedKeys(t, b) })
	t.Run("text", func(t *testing.T) { testUserText(t, b) })
	t.Run("jobs", func(t *testing.T) { testJobNames(t, b) })
	t.Run("last page", func(t *testing.T) { testLastPage(t, b) })
}

// The cause and the next step come first. The consequences stay folded until the user opens them.
func testVerdict(t *testing.T, b *browser) {
	const verdict = `"healthy": false, "health": "unavailable", "cause": "node_down",
		"headline": "1 of 2 nodes is down (00000000000000bb), so no key has a quorum",
		"next_step": {"action": "start 00000000000000bb", "fallback": "if it is lost, recover",
			"command": "unkai recover --lost 00000000000000bb"},
		"consequences": ["1 gateway fails", "the topology cannot change", "a third effect"],
		"job": {"kind": "attach", "state": "running", "blocked": true, "seconds_expected": 5,
			"progress": 0, "moved": {"bytes": 0}, "planned": {"bytes": 0}},
		"findings": [
			{"code": "node_down", "subject": {"kind": "node"}, "process": "node",
				"fact": "a repetition", "brief": true},
			{"code": "gateway_lost", "subject": {"kind": "gateway", "id": "g2", "name": "<i>app2"},
				"process": "gateway g2", "fact": "a second cause", "remedy": "start it"},
			{"code": "gateway_lost", "subject": {"kind": "cluster"}, "process": "cluster",
				"fact": "further processes with this finding: 1", "remedy": "start it", "caused_by": "node_down"},
			{"code": "not_serving", "severity": "critical", "subject": {"kind": "node", "id": "n1"},
				"process": "n1", "fact": "f", "remedy": "r", "caused_by": "node_down"},
			{"code": "requests_failing", "subject": {"kind": "gateway"}, "process": "gateway g1",
				"fact": "a symptom", "remedy": "wait", "caused_by": "node_down"}],`
	_, rest, _ := strings.Cut(healthyNodes, "\n")
	site := startHealthySite(t)
	const downNode = `{"id": "00000000000000bb", "name": "db3:11011", "peer": "", "present": 0},`
	site.respond("/v1/nodes", "{"+verdict+fmt.Sprintf(rest, downNode))
	b.open(t, site.url)
	visible := b.waitForText(t, "Blocked", "! db1:11011\nnot serving")
	expectNoText(t, visible, "as planned", "a symptom", "a repetition")
	b.expectValue(t, `document.querySelector('#health > div').innerText.replace(/\n+/g, '|')`, strings.Join([]string{
		"Unavailable: 1 of 2 nodes is down (db3:11011), so no key has a quorum",
		"Next step: start db3:11011.",
		"If it is lost, recover: unkai recover --lost 00000000000000bb",
		"Gateway g2: a second cause; start it [gateway_lost]",
		"As a result: 1 gateway fails; the topology cannot change; 1 more",
	}, "|"))
	b.evaluate(t, `[document.querySelector('#health summary').click(), refresh()][1]`)
	b.waitForText(t, "a third effect", "Gateway g1: a symptom; wait [requests_failing]")
}

func testKeyCount(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respond("/v1/namespaces", `{"n": 2, "counted_seconds": null,
		"namespaces": [{"prefix": "", "r": 2, "w": 2, "regime": "strong", "survives": 0}]}`)
	b.open(t, site.url+"/#configuration")
	b.waitForText(t, "120 keys", "R=2")
	b.expectValue(t, `[...document.querySelectorAll('#namespaces td.n')].map(td => td.textContent)`, "120,2 KiB,0")
}

func testLocate(t *testing.T, b *browser) {
	for _, c := range []struct{ user, key, want string }{
		{"ops", "cart:html", "cart:html is stored on"},
		{"ops", "cart:new", "cart:new does not exist. It would be stored on"},
		{"watcher", "cart:html", "If cart:html exists, it is stored on"},
	} {
		b.open(t, startPageSite(t, degradedCluster{nodes: 3}, c.user).url)
		b.waitForText(t, "reported by")
		b.evaluate(t, fmt.Sprintf(`[document.querySelector('#key').value = %q, document.querySelector('#find').requestSubmit()]`, c.key))
		b.waitForText(t, c.want)
	}
}

func testReportedKeys(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respond("/v1/hot", `{"keys": [
		{"key": "cart:\ufffd/%?", "key_base64": "Y2FydDr/LyU/", "operations_per_second": 900,
			"conflicts_per_second": 738, "replicas": []},
		{"key": "cart:\ufffd/%?", "key_base64": "Y2FydDr+LyU/", "operations_per_second": 2, "replicas": []},
		{"key": "cart: {joe}", "group_hash": "00000000000000ab", "operations_per_second": 1, "replicas": []}]}`)
	site.respond("/v1/slow", `{"above_seconds": 0.1, "operations": [{"ended": 1, "node": "n1", "operation": "list"}]}`)
	b.open(t, site.url)
	b.waitForText(t, `cart:\xff/%?`, `cart:\xfe/%?`, "738")
	b.click(t, `cart:\xff/%?`)
	b.waitForText(t, "00 ff 41")

	site.handle("/v1/keys", func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintf(w, `{"keys": [{"key": "after %s", "size": 0}]}`, r.URL.Query().Get("after"))
	})
	b.click(t, "Overview")
	b.waitForText(t, "Hottest keys")
	b.click(t, "keys with the tag {joe} in cart:")
	b.waitForText(t, "after 00000000000000ab-00000000000000ab")
	b.click(t, "Slow log")
	b.waitForText(t, "all keys")
}

func testUserText(t *testing.T, b *browser) {
	const persian, family = "می\u200cخواهم", "👨\u200d👩\u200d👧"
	site := startHealthySite(t)
	site.respond("/v1/keys", `{"keys": [{"key": "a\nb", "size": 0}, {"key": "ad\u200cmin\u202e", "size": 0}, {"key": "`+persian+`", "size": 0}]}`)
	site.respond("/v1/keys/text", "one\r\ntwo "+family)
	site.handle("/v1/keys/list", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Unkai-Flags", fmt.Sprint(rediskey.ListFlags))
		_, _ = w.Write(rediskey.AppendMembers(nil, []byte("three\nfour")))
	})
	site.respond("/v1/slow", `{"above_seconds": 0.1, "operations": [{"ended": 1, "node": "n1", "operation": "get", "failed": "five\nsix"}]}`)
	b.open(t, site.url+"/#keys?key=text")
	b.waitForText(t, `a\nb`, `ad\u{200c}min\u{202e}`, persian, "one\ntwo "+family)
	b.open(t, site.url+"/#keys?key=list")
	b.waitForText(t, "three\nfour")
	b.click(t, "Slow log")
	b.waitForText(t, "five\nsix")
}

func testJobNames(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respond("/v1/jobs", `{"ended": [
		{"kind": "weigh", "nodes": ["n1"], "zone": "rack7", "begun": 1, "ended": 2,
			"moved": {"bytes": 0}, "state": "done"},
		{"kind": "weigh", "nodes": ["n2"], "weight": 3, "begun": 1, "ended": 2,
			"moved": {"bytes": 0}, "state": "done"}]}`)
	b.open(t, site.url)
	b.waitForText(t, "rezone db1:11011 rack7", "weigh db2:11011 3")
}

// A full page of the server has a cursor even if no key follows.
func testLastPage(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.handle("/v1/keys", func(w http.ResponseWriter, r *http.Request) {
		first, _ := strconv.Atoi(r.URL.Query().Get("after")) // 0 on the first page
		limit, _ := strconv.Atoi(r.URL.Query().Get("limit"))
		page := api.KeyPage{Keys: []api.Key{}}
		for i := first; i < min(first+limit, 100); i++ {
			page.Keys = append(page.Keys, api.Key{Key: fmt.Sprintf("key:%02d", i)})
		}
		if len(page.Keys) == limit {
			page.Cursor = strconv.Itoa(first + limit)
		}
		_ = json.NewEncoder(w).Encode(page)
	})
	b.open(t, site.url+"/#keys")
	b.waitForText(t, "key:00", "key:49")
	b.click(t, "Next page")
	expectNoText(t, b.waitForText(t, "key:50", "key:99"), "Next page")
}
