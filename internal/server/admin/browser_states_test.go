package admin

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"unkai/internal/core/errcode"
)

// These subtests of TestPageFollowsChanges and TestPageNamesWhatItShows cover states in which the page could mislead.

func dropConnection(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// respondWithNodes adds fields and nodes to healthyNodes. Each must end with a comma.
func (s *scriptedSite) respondWithNodes(fields, nodes string) {
	s.respond("/v1/nodes", strings.Replace(fmt.Sprintf(healthyNodes, nodes), `"nodes": [`, fields+`"nodes": [`, 1))
}

// To the page, a login prompt is a request that does not end while the node serves others.
func testPendingLogin(t *testing.T, b *browser) {
	site := startHealthySite(t)
	b.open(t, site.url)
	b.waitForText(t, "Healthy")
	prompt := make(chan func())
	site.handle("/v1/status", func(w http.ResponseWriter, r *http.Request) {
		loggedIn := make(chan struct{})
		site.handle("/v1/status", nil)
		prompt <- func() { close(loggedIn) }
		select {
		case <-loggedIn:
			site.ServeHTTP(w, r)
		case <-t.Context().Done():
		}
	})
	b.advanceClock(t, 0)
	logIn := <-prompt
	b.advanceClock(t, 20)
	expectNoText(t, b.waitForText(t, "A login is pending"), "does not respond", "Try another node")
	logIn()
	b.waitForText(t, "Healthy")
}

// The node keeps responding while its keys are unavailable. The retry must not discard what the user is typing.
func testKeysAfterFailure(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.handle("/v1/keys", func(w http.ResponseWriter, _ *http.Request) {
		site.server.writeError(w, httpError{errcode.NotReady, "no quorum"})
	})
	b.open(t, site.url+"/#keys")
	b.waitForText(t, "no quorum", "Healthy")
	b.evaluate(t, `document.querySelector('#prefix').value = 'typed'`)
	site.handle("/v1/keys", nil)
	b.advanceClock(t, 10)
	expectNoText(t, b.waitForText(t, "cart:html"), "no quorum")
	b.expectValue(t, `document.querySelector('#prefix').value`, "typed")
}

// Neither user may see the cluster's status, so only the permissions differ between the responses.
func testRevokedPrefix(t *testing.T, b *browser) {
	site := startScriptedSite(t)
	site.setUser("app")
	b.open(t, site.url+"/#keys?key=cart:both")
	b.waitForText(t, "apples", "cart:html", "Cluster status is hidden")
	site.setUser("clerk")
	b.advanceClock(t, 10)
	expectNoText(t, b.waitForText(t, "you may not read this key", "stock:01"), "apples", "cart:html")
	site.setUser("app")
	b.advanceClock(t, 10)
	b.waitForText(t, "apples", "cart:html")
}

func testMovedKey(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respond("/v1/locate", `{"replicas": ["n1"]}`)
	b.open(t, site.url)
	b.waitForText(t, "Healthy")
	b.evaluate(t, `[document.querySelector('#key').value = 'k', document.querySelector('#find').requestSubmit()]`)
	b.waitForText(t, "stored on db1:11011. As of ")
	site.respond("/v1/locate", `{"replicas": ["n2"]}`)
	site.respondWithNodes(`"epoch": 2,`, "")
	b.advanceClock(t, 0)
	b.waitForText(t, "stored on db2:11011")
}

// listFaintTexts lists the visible texts whose contrast is below the 4.5:1 that WCAG requires. A canvas applies the
// opacity and the filters of each text's ancestors.
const listFaintTexts = `(() => {
	const canvas = new OffscreenCanvas(1, 1).getContext('2d', {willReadFrequently: true})
	const stylesOf = e => e ? [...stylesOf(e.parentElement), getComputedStyle(e)] : []
	const paint = (color, styles) => {
		canvas.fillStyle = color
		canvas.globalAlpha = styles.reduce((alpha, s) => alpha * s.opacity, 1)
		canvas.filter = styles.findLast(s => s.filter !== 'none')?.filter ?? 'none'
		canvas.fillRect(0, 0, 1, 1)
		const [r, g, b] = [...canvas.getImageData(0, 0, 1, 1).data].map(c => c / 255)
			.map(c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4)
		return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05
	}
	const isFaint = e => {
		const styles = stylesOf(e)
		const back = styles.map((s, i) => paint(s.backgroundColor, styles.slice(0, i + 1))).at(-1)
		const front = paint(styles.at(-1).color, styles)
		return Math.max(front / back, back / front) < 4.5
	}
	const hasText = e => e.checkVisibility() && [...e.childNodes].some(n => n.data?.trim())
	return [...document.querySelectorAll('body *')].filter(hasText).filter(isFaint).map(e => e.textContent)
})()`

// Outdated data stays legible.
func testContrast(t *testing.T, b *browser) {
	site := startScriptedSite(t)
	b.open(t, site.url)
	b.waitForText(t, "reported by")
	site.handle("", dropConnection)
	b.advanceClock(t, 0)
	b.waitForText(t, "does not respond", "Fault tolerance")
	for _, scheme := range []string{"dark", "light"} {
		b.call(t, "Emulation.setEmulatedMedia", `{"features":[{"name":"prefers-color-scheme","value":"`+scheme+`"}]}`)
		b.expectValue(t, listFaintTexts, "")
	}
}

func testInexactKeyCount(t *testing.T, b *browser) {
	site := startHealthySite(t)
	b.open(t, site.url)
	b.waitForText(t, "· 120 keys ·")
	site.respondWithNodes("", `{"id": "n0", "peer": "", "listen": ":1", "alive": true, "state": "attached",
		"present": 64, "leaving": 0, "items": 90, "bytes": 0, "used": 0, "connections": 0},`)
	b.advanceClock(t, 0)
	b.waitForText(t, "· about 110 keys ·")
	site.respondWithNodes(`"hash_tags": true,`, "")
	b.advanceClock(t, 0)
	b.waitForText(t, "120 keys (each hash tag counts as one)")
}

func testNamespaceNotes(t *testing.T, b *browser) {
	site := startHealthySite(t)
	const full = `"findings": [{"code": "namespace_full", "subject": {"kind": "namespace", "id": "cart:"},
		"process": "namespace cart:", "fact": "f", "remedy": "r"}]`
	site.respond("/v1/nodes", strings.Replace(fmt.Sprintf(healthyNodes, ""), `"findings": []`, full, 1))
	site.respond("/v1/namespaces", `{"n": 2, "namespaces": [
		{"prefix": "", "r": 2, "w": 2, "regime": "strong", "survives": 0, "hash_tags": true},
		{"prefix": "cart:", "r": 2, "w": 2, "regime": "strong", "survives": 0, "max_bytes": 1024}]}`)
	b.open(t, site.url+"/#configuration")
	b.waitForText(t, "strong, at most 1 KiB, full", "the keys of each tag count as one")
	b.expectValue(t, `[...document.querySelectorAll('#namespaces .dead')].map(e => e.closest('tr').cells[0].innerText)`,
		"cart:")

	b.open(t, startPageSite(t, degradedCluster{nodes: 3}, "clerk").url+"/#configuration")
	b.waitForText(t, "You may not read all keys of any namespace")
}

func testGatewayRows(t *testing.T, b *browser) {
	site := startHealthySite(t)
	const gateway = `{"address": "10.0.1.1", "report": {"host": "app", "listen": %q, "uptime_seconds": 1,
		"connections": 0}}`
	site.respondWithNodes(fmt.Sprintf(`"gateways": 2, "gateway_list": [`+gateway+`, `+gateway+`],
		"disconnected_gateways": [{"host": "<i>app", "listen": ":3", "seconds_ago": 2},
			{"host": "app", "listen": ":4", "stopped": true, "seconds_ago": 70}],`, ":1", ":2"), "")
	b.open(t, site.url)
	b.waitForText(t, "app (:1)", "app (:2)", "✕ <i>app (:3)\ndisconnected; last report 2s ago",
		"✕ app (:4)\nstopped 1m10s ago")
}

func testMissingFigures(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respondWithNodes("", `{"id": "n0", "name": "db0:11011", "peer": "", "present": 0},`)
	site.respond("/v1/history", `{"seconds": 10, "nodes": [], "total": {
		"reads": [0], "writes": [0], "failures": [0], "read_p99_us": [7000], "partial": [false]}}`)
	b.open(t, site.url)
	expectNoText(t, b.waitForText(t, "No operations", "reads none"), "7 ms")
	b.evaluate(t, `document.querySelector('#node-filter').value = 'n0'`)
	b.advanceClock(t, 0)
	b.waitForText(t, "db0:11011 is down, so its history is unavailable")
}

func testEventNames(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respondWithNodes("", `{"id": "00000000000000bb", "name": "db3:11011", "peer": "", "present": 0},`)
	site.respond("/v1/events", `{"events": [
		{"time": 2, "action": "job started", "target": "job 1", "detail": "detach 00000000000000bb (db3:11011)"},
		{"time": 1, "action": "node down", "target": "00000000000000bb", "detail": "db3:11011"}]}`)
	b.open(t, site.url+"/#events")
	if visible := b.waitForText(t, "job started", "node down db3:11011"); strings.Count(visible, "db3:11011") != 2 {
		t.Errorf("each event must name the node once:\n%s", visible)
	}
}
