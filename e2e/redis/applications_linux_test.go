package redis

import (
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/base/wait"
	"unkai/internal/test/testenv"
)

// startHAProxy runs the shipped configuration with the test's addresses, and returns its own address.
func startHAProxy(t *testing.T, h *sentinelHosts) string {
	config, err := os.ReadFile(harness.RepoPath("packaging/haproxy.cfg"))
	if err != nil {
		t.Fatal(err)
	}
	addr := harness.FreeAddr(t)
	addresses := strings.NewReplacer("127.0.0.1:6379", addr, "10.0.0.1", h.HostIP(0), "10.0.0.2", h.HostIP(1), "10.0.0.3", h.HostIP(2))
	harness.StartProcess(t, "haproxy", testenv.RequireProgram(t, "haproxy", "haproxy"), "-db", "-f", harness.WriteTempConfig(t, "haproxy.cfg", addresses.Replace(string(config))))
	harness.Eventually(t, "HAProxy serves", func() error {
		if reply := harness.QueryOnce(t, addr, "PING"); reply != "+PONG" {
			return fmt.Errorf("PING: %s", reply)
		}
		return nil
	})
	return addr
}

// checkPage returns an error unless a GET has the wanted status.
func checkPage(client *http.Client, address string, want int) error {
	response, err := client.Get(address)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == want {
		return err
	}
	return fmt.Errorf("GET %s: status %d, want %d", address, response.StatusCode, want)
}

// logInToOAuth2Proxy starts oauth2-proxy and logs in with a password, so that it contacts no provider. The
// result returns an error if the user is no longer logged in.
func logInToOAuth2Proxy(t *testing.T, name string, redisFlags ...string) (checkLogin func() error) {
	addr := harness.FreeAddr(t)
	site := "http://" + addr
	digest := sha1.Sum([]byte("secret"))
	harness.StartProcess(t, "oauth2-proxy with "+name, harness.RequireCondaProgram(t, "oauth2-proxy"), append(redisFlags,
		"--session-store-type=redis", "--http-address="+addr, "--upstream=static://200", "--request-logging=false",
		"--htpasswd-file="+harness.WriteTempConfig(t, "htpasswd", "user:{SHA}"+base64.StdEncoding.EncodeToString(digest[:])),
		"--provider=github", "--client-id=unused", "--client-secret=unused", "--login-url="+site, "--redeem-url="+site, "--validate-url="+site,
		"--cookie-secret=0123456789abcdef0123456789abcdef", "--cookie-secure=false")...)
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{Jar: jar, Timeout: harness.WaitTimeout}
	harness.Eventually(t, "oauth2-proxy requires a login", func() error { return checkPage(browser, site, http.StatusForbidden) })
	response, err := browser.PostForm(site+"/oauth2/sign_in", url.Values{"username": {"user"}, "password": {"secret"}})
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	return func() error { return checkPage(browser, site, http.StatusOK) }
}

// oauth2-proxy deletes its cookie after one failed read of the session.
func TestApplicationKeepsLogin(t *testing.T) {
	harness.RequireFullTier(t)
	harness.RequireCondaProgram(t, "oauth2-proxy")
	h, c := startUnkaiHosts(t)
	gateway := harness.FreeAddr(t)
	c.StartGateway(c.Members[0].Peer, "--redis", gateway)
	done := make(chan struct{})
	var users sync.WaitGroup
	defer users.Wait()
	defer close(done)
	var counts []*atomic.Int64
	for name, flags := range map[string][]string{
		"a gateway": {"--redis-connection-url=redis://" + gateway},
		"HAProxy":   {"--redis-connection-url=redis://" + startHAProxy(t, h)},
		"Sentinel": {"--redis-use-sentinel", "--redis-sentinel-master-name=mymaster",
			"--redis-sentinel-connection-urls=redis://" + strings.Join(h.listAddrs(":26379"), ",redis://")},
	} {
		checkLogin := logInToOAuth2Proxy(t, name, flags...)
		pages := new(atomic.Int64)
		counts = append(counts, pages)
		users.Go(func() {
			for range wait.Ticks(done, 20*time.Millisecond) {
				if err := checkLogin(); err != nil {
					t.Errorf("with %s, after %d pages: %v", name, pages.Load(), err)
					return
				}
				pages.Add(1)
			}
			t.Logf("with %s, the user loaded %d pages", name, pages.Load())
		})
	}
	awaitPages := func() {
		for _, pages := range counts {
			want := pages.Load() + 40
			harness.Eventually(t, "the user loads pages", func() error {
				if pages.Load() < want && !t.Failed() {
					return harness.ErrNotYet
				}
				return nil
			})
		}
	}
	for i := range h.processes { // Each user's node is among them
		awaitPages()
		h.killHost(i, awaitPages)
	}
	h.restartAll(2, awaitPages)
	awaitPages()
}

// The always-writable namespace keeps the node's port open, so only HAProxy's check can remove the node.
func TestApplicationLeavesCutOffNodeThroughHAProxy(t *testing.T) {
	harness.RequireFullTier(t)
	h, c := startUnkaiHosts(t)
	c.MustRunCLI(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	addr := startHAProxy(t, h)
	h.isolateHost(0, func() {
		start := time.Now()
		harness.Eventually(t, "no new connection reaches the cut-off node", func() error {
			for range 10 {
				if reply := harness.QueryOnce(t, addr, "GET", "k"); reply != "$nil" {
					return fmt.Errorf("GET: %s", reply)
				}
			}
			return nil
		})
		t.Log("HAProxy removed the node within", time.Since(start))
	})
}

const traefikRoutes = `
[http.routers.open]
rule = "Path('/open')"
service = "ping@internal"

[http.routers.limited]
rule = "Path('/limited')"
service = "ping@internal"
middlewares = ["limit"]

[http.middlewares.limit.rateLimit]
average = 1
period = "1h"
burst = 10
redis.endpoints = [%q]
`

// Two Traefik processes on different nodes share one token bucket, while the third node fails.
func TestApplicationLimitsRate(t *testing.T) {
	harness.RequireFullTier(t)
	program := harness.RequireCondaProgram(t, "traefik")
	c, nodes := startRedisCluster(t)
	client := &http.Client{Timeout: harness.WaitTimeout}
	var sites []string
	for _, node := range nodes[:2] {
		addr := harness.FreeAddr(t)
		routes := strings.ReplaceAll(fmt.Sprintf(traefikRoutes, node), "'", "`")
		harness.StartProcess(t, "traefik", program, "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--ping.manualRouting",
			"--entryPoints.web.address="+addr, "--providers.file.filename="+harness.WriteTempConfig(t, "routes.toml", routes))
		harness.Eventually(t, "Traefik serves", func() error { return checkPage(client, "http://"+addr+"/open", http.StatusOK) })
		sites = append(sites, "http://"+addr+"/limited")
	}
	for i := range 20 {
		if i == 5 {
			c.KillLastNode()
		}
		want := http.StatusOK
		if i >= 10 {
			want = http.StatusTooManyRequests
		}
		if err := checkPage(client, sites[i%2], want); err != nil {
			t.Fatalf("request %d: %v", i+1, err)
		}
	}
}
