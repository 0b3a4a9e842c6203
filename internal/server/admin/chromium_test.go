package admin

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// browserTimeout bounds a whole browser session. It only has to end a test that hangs.
const browserTimeout = 5 * time.Minute

// browser drives one Chromium tab with the DevTools protocol: NUL-terminated JSON over two pipes.
type browser struct {
	requests  *os.File
	responses *bufio.Reader
	lastID    int
	session   string
}

func startBrowser(t *testing.T) *browser {
	t.Helper()
	program := testenv.RequireProgram(t, "chromium", "chromium")
	profile, err := os.MkdirTemp("", "chromium")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(profile) }) // Leftover browser processes may still be writing to it.
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--user-data-dir=" + profile, "--remote-debugging-pipe",
		"--host-resolver-rules=MAP *.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // Chromium does not start as root otherwise.
	}
	childIn, requests, inErr := os.Pipe()
	responses, childOut, outErr := os.Pipe()
	if err := errors.Join(inErr, outErr); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), browserTimeout)
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.ExtraFiles, cmd.Stderr, cmd.WaitDelay = []*os.File{childIn, childOut}, &stderr, time.Second
	err = errors.Join(cmd.Start(), childIn.Close(), childOut.Close(), responses.SetDeadline(time.Now().Add(browserTimeout)))
	t.Cleanup(func() {
		defer cancel()
		// Chromium exits when its input ends.
		if err := errors.Join(requests.Close(), cmd.Wait(), responses.Close()); err != nil && t.Failed() {
			t.Logf("chromium: %v\n%s", err, &stderr)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	b := &browser{requests: requests, responses: bufio.NewReader(responses)}
	target := b.call(t, "Target.createTarget", `{"url":"about:blank"}`).TargetID
	b.session = b.call(t, "Target.attachToTarget", fmt.Sprintf(`{"targetId":%q,"flatten":true}`, target)).SessionID
	b.call(t, "Emulation.setDeviceMetricsOverride", `{"width":390,"height":800,"deviceScaleFactor":1,"mobile":false}`)
	return b
}

// devToolsResult holds the result fields of all methods that the tests call.
type devToolsResult struct {
	TargetID, SessionID string
	Result              struct{ Value string }
	ExceptionDetails    json.RawMessage
}

// call sends a request with JSON parameters and waits for its response.
func (b *browser) call(t *testing.T, method, params string) devToolsResult {
	t.Helper()
	b.lastID++
	if _, err := fmt.Fprintf(b.requests, `{"id":%d,"sessionId":%q,"method":%q,"params":%s}`+"\x00", b.lastID, b.session, method, params); err != nil {
		t.Fatal(err)
	}
	for {
		message, err := b.responses.ReadBytes(0)
		if err != nil {
			t.Fatalf("%s: %v", method, err)
		}
		var response struct {
			ID     int
			Result devToolsResult
			Error  json.RawMessage
		}
		if err := json.Unmarshal(message[:len(message)-1], &response); err != nil || response.Error != nil || response.Result.ExceptionDetails != nil {
			t.Fatalf("%s %s: %s (%v)", method, params, message, err)
		}
		if response.ID == b.lastID {
			return response.Result
		}
	}
}

// evaluate returns the value of a JavaScript expression or promise as a string.
func (b *browser) evaluate(t *testing.T, expression string) string {
	t.Helper()
	quoted, err := json.Marshal("Promise.resolve(" + expression + ").then(String)")
	if err != nil {
		t.Fatal(err)
	}
	return b.call(t, "Runtime.evaluate", `{"awaitPromise":true,"expression":`+string(quoted)+`}`).Result.Value
}

func (b *browser) open(t *testing.T, url string) {
	t.Helper()
	b.call(t, "Page.navigate", fmt.Sprintf(`{"url":%q}`, url))
}

// click clicks the link or button with the given text.
func (b *browser) click(t *testing.T, text string) {
	t.Helper()
	b.evaluate(t, fmt.Sprintf(`[...document.querySelectorAll('a, button')].find(e => e.textContent === %q && e.checkVisibility()).click()`, text))
}

// waitForText waits until the page shows all texts, and returns all visible text. It also checks
// that the page does not scroll sideways.
func (b *browser) waitForText(t *testing.T, texts ...string) (visible string) {
	t.Helper()
	deadline := time.Now().Add(browserTimeout / 5)
	for _, text := range texts {
		for !strings.Contains(visible, text) {
			if time.Now().After(deadline) {
				t.Fatalf("the page lacks %q:\n%.5000s", text, visible)
			}
			visible = b.evaluate(t, `new Promise(done => setTimeout(() => done(document.body?.innerText.replaceAll('\u00a0', ' ')), 20))`)
		}
	}
	if wide := b.evaluate(t, `[document.documentElement, ...document.querySelectorAll('.scroll')].filter(e => e.scrollWidth > e.clientWidth).map(e => e.innerText)`); wide != "" {
		t.Errorf("this scrolls sideways:\n%.1000s", wide)
	}
	return visible
}
