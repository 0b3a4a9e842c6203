package admin

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"
)

// These subtests of TestPageInABrowser cover the ways in which clusters are deployed.

// serveTLS returns the URL of an HTTPS server under a host name. The browser accepts its certificate during the test.
func serveTLS(t *testing.T, b *browser, host string, h http.Handler) string {
	t.Helper()
	web := httptest.NewUnstartedServer(h)
	web.Config.ErrorLog = log.New(io.Discard, "", 0) // The browser first rejects the certificate of each connection.
	web.StartTLS()
	t.Cleanup(web.Close)
	b.call(t, "Security.setIgnoreCertificateErrors", `{"ignore": true}`)
	t.Cleanup(func() { b.call(t, "Security.setIgnoreCertificateErrors", `{"ignore": false}`) })
	return strings.Replace(web.URL, "127.0.0.1", host, 1)
}

// With TLS, the page reads keys under any host name. Its card shows the certificate that expires first.
func testTLS(t *testing.T, b *browser) {
	site := startHealthySite(t)
	b.open(t, serveTLS(t, b, "db1.example", site))
	b.waitForText(t, "None in use")
	expiresIn := func(days int) string {
		at := time.Now().Add(time.Duration(24*days+12) * time.Hour)
		return fmt.Sprintf(`"process": {"certificate_expires": %q}`, at.Format(time.RFC3339))
	}
	for _, c := range []struct {
		gatewayDays         int
		title, at, isUrgent string
	}{
		{200, "90 days left", "at db0:11011", "false"},
		{10, "10 days left", "at app1 (:11211)", "true"},
		{-3, "Expired", "at app1 (:11211)", "true"},
	} {
		gateway := `"gateways": 1, "gateway_list": [{"address": "10.0.1.1", "report": {"host": "app1",
			"listen": ":11211", "uptime_seconds": 1, "connections": 0, ` + expiresIn(c.gatewayDays) + `}}],`
		site.respondWithNodes(gateway, `{"id": "n0", "name": "db0:11011", "present": 0, `+expiresIn(90)+`},`)
		b.advanceClock(t, 0)
		b.waitForText(t, c.title, c.at)
		b.expectValue(t, `document.querySelector('#certificates .thin') !== null`, c.isUrgent)
	}
	b.click(t, "Keys")
	b.waitForText(t, "cart:both")
	b.click(t, "cart:both")
	b.waitForText(t, "apples")
}

// The proxy terminates TLS, and passes on the browser's host name.
func testReverseProxy(t *testing.T, b *browser) {
	site := startScriptedSite(t)
	backend, err := url.Parse(site.url)
	if err != nil {
		t.Fatal(err)
	}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(backend)
			r.SetXForwarded()
			r.Out.Host = r.In.Host
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	front := serveTLS(t, b, "store.example", proxy)
	b.open(t, strings.Replace(front, "store", "unlisted", 1))
	b.waitForText(t, "allow the name with --http-hosts")
	b.open(t, front+"/#keys?key=cart:both")
	b.waitForText(t, "reported by", "cart:html", "apples")
	site.handle("", dropConnection)
	b.click(t, "Overview")
	b.waitForText(t, "does not respond", "A proxy responded instead, with status 502")
	site.handle("", nil)
	b.advanceClock(t, 0)
	b.waitForText(t, "Fault tolerance", "reported by")
}

// When its node fails, the page links to each node whose HTTP port a browser on another host can reach.
func testLinksToOtherHosts(t *testing.T, b *browser) {
	site := startHealthySite(t)
	site.respondWithNodes("", `
		{"id": "a", "name": "a:11011", "peer": "10.0.0.3:11011", "http": "10.0.0.3:443", "alive": true, "present": 0,
			"process": {"certificate_expires": "2099-01-01T00:00:00Z"}},
		{"id": "b", "name": "b:11011", "peer": "10.0.0.4:11011", "http": "10.9.0.4:81", "alive": true, "present": 0},
		{"id": "c", "name": "c:11011", "peer": "10.0.0.5:11011", "http": "127.0.0.1:81", "alive": true, "present": 0},
		{"id": "d", "name": "d:11011", "peer": "10.0.0.6:11011", "http": "off", "alive": true, "present": 0},
		{"id": "e", "peer": "[fd00::7]:11011", "http": "[::]:81", "alive": true, "present": 0},`)
	b.open(t, site.url+"/#slow")
	b.waitForText(t, "Healthy")
	site.handle("", dropConnection)
	b.advanceClock(t, 10)
	b.waitForText(t, "Try another node")
	b.expectValue(t, `[...document.querySelectorAll('#health a')].map(a => a.href).sort().join(' ')`,
		"http://10.9.0.4:81/ http://[fd00::7]:81/ http://db2:11080/ https://a/")
}

// From 41 nodes on, each zone is a row of cells, and only the nodes that need attention have a row of their own.
func testGrid(t *testing.T, b *browser) {
	const counts = `['.zone', 'span.cell', 'span.cell.away', 'span.cell.needed', 'td .name']
		.map(selector => document.querySelectorAll('#nodes ' + selector).length)`
	b.open(t, startPageSite(t, degradedCluster{nodes: 40}, "ops").url)
	b.waitForText(t, "1 of 40 nodes is down")
	b.expectValue(t, counts, "0,0,0,0,40")
	b.open(t, startPageSite(t, degradedCluster{nodes: 41}, "ops").url)
	b.waitForText(t, "down: 1", "must stay up: 2", "safe to restart: 38", "Nodes that need attention")
	b.expectValue(t, counts, "3,41,1,2,1")
}
