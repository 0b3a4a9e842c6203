package clients

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// These tests run the manual's recipes for PHP in a web server, which discards all objects after each request.

// readRecipe returns the code block of a page that starts with firstLine.
func readRecipe(t *testing.T, page, firstLine string) string {
	t.Helper()
	manual, err := os.ReadFile(harness.RepoPath(page))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(manual), "\n"+firstLine+"\n")
	if !found {
		t.Fatalf("%s has no line %q", page, firstLine)
	}
	recipe, _, _ := strings.Cut(rest, "```")
	return recipe
}

// startPHPWorker serves a page with one PHP process, and returns the page's URL.
func startPHPWorker(t *testing.T, extension, settings, page string) string {
	t.Helper()
	program := testenv.RequireProgram(t, "php", "php-cli")
	if err := exec.Command(program, "--ri", extension).Run(); err != nil {
		testenv.SkipOrFailInCI(t, "%s for PHP is missing (Debian: php-%[1]s)", extension)
	}
	addr := harness.FreeAddr(t)
	cmd := exec.Command(program, "-q", "-S", addr, "-t", "testdata")
	settingsDir := filepath.Dir(harness.WriteTempConfig(t, "recipe.ini", "output_buffering = On\n"+settings))
	cmd.Env = append(os.Environ(), "PHP_INI_SCAN_DIR=:"+settingsDir) // The colon keeps the default directory
	worker := harness.StartCommand(t, "php", cmd)
	worker.Addr = addr
	harness.Connect(t, worker).Close() // Waits until it listens
	return "http://" + addr + "/" + page
}

// loadCount returns the number that a page prints.
func loadCount(url string) (int, error) {
	client := http.Client{Timeout: harness.WaitTimeout}
	response, err := client.Get(url)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err
	}
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: %s", response.Status, body)
	}
	return strconv.Atoi(string(body))
}

// pageResult is the result of loadCount.
type pageResult struct {
	count int
	err   error
}

// loadConcurrently loads each page several times, and closes the channel after the last result.
func loadConcurrently(urls []string, times int) <-chan pageResult {
	results := make(chan pageResult, len(urls)*times)
	var users sync.WaitGroup
	for _, url := range urls {
		users.Go(func() {
			for range times {
				count, err := loadCount(url)
				results <- pageResult{count, err}
			}
		})
	}
	go func() {
		users.Wait()
		close(results)
	}()
	return results
}

// Three PHP processes increment one session while a node is killed.
func TestClientPHPSessionsLoseNoUpdate(t *testing.T) {
	harness.RequireFullTier(t)
	const workers, pagesPerWorker, pagesBeforeKill = 3, 300, 450
	for _, extension := range []string{"memcached", "memcache"} {
		t.Run(extension, func(t *testing.T) {
			c := &harness.Cluster{T: t}
			c.GrowTo(3)
			gateway := c.StartGateway(c.Members[0].Peer)
			settings := readRecipe(t, "docs/FRAMEWORKS.md", "; Sessions with the "+extension+" extension")
			settings = strings.ReplaceAll(settings, "127.0.0.1:11211", gateway.Addr)
			var urls []string
			for range workers {
				urls = append(urls, startPHPWorker(t, extension, settings, "session_page.php"))
			}

			var counts []int
			var failures []error
			for result := range loadConcurrently(urls, pagesPerWorker) {
				switch {
				case result.err == nil:
					counts = append(counts, result.count)
				case len(counts) < pagesBeforeKill:
					t.Fatalf("a page failed in a healthy cluster: %v", result.err)
				default:
					failures = append(failures, result.err)
				}
				if result.err == nil && len(counts) == pagesBeforeKill {
					c.Members[2].Kill(t)
				}
			}
			t.Logf("%d pages succeeded; failures: %v", len(counts), failures)
			// Only a write that is in flight during the kill may end in doubt.
			if len(failures) > workers {
				t.Errorf("%d pages failed", len(failures))
			}
			slices.Sort(counts)
			if lost := len(counts) - len(slices.Compact(slices.Clone(counts))); lost > 0 {
				t.Errorf("%d of %d updates were lost", lost, len(counts))
			}
			next, err := loadCount(urls[0])
			if err != nil || next <= len(counts) || next > len(counts)+len(failures)+1 {
				t.Errorf("the page after %d updates counted %d: %v", len(counts), next, err)
			}
		})
	}
}

// Each page runs the manual's recipe for a list of nodes, adds a key and increments it.
func TestClientPHPPagesFailOver(t *testing.T) {
	harness.RequireFullTier(t)
	const pages = 60
	for extension, maxFailures := range map[string]int{"memcached": 3, "memcache": 0} {
		t.Run(extension, func(t *testing.T) {
			c := &harness.Cluster{T: t}
			c.GrowTo(3)
			recipe := readRecipe(t, "docs/reference/LIBRARIES.md",
				"// A list of nodes with the "+extension+" extension")
			for i, m := range c.Members {
				host, port := m.HostPort(t)
				recipe = strings.ReplaceAll(recipe, fmt.Sprintf("'db%d', 11211", i+1), "'"+host+"', "+port)
			}
			settings := "auto_prepend_file = " + harness.WriteTempConfig(t, "client.php", "<?php\n"+recipe)
			url := startPHPWorker(t, extension, settings, "counter_page.php")
			loadPages := func(maxFailures int) {
				t.Helper()
				var failures []error
				for range pages {
					switch count, err := loadCount(url); {
					case err != nil:
						failures = append(failures, err)
					case count != 1:
						t.Fatalf("one increment counted %d", count)
					}
				}
				t.Logf("%d of %d pages failed", len(failures), pages)
				if len(failures) > maxFailures {
					t.Fatalf("want at most %d failures, got %v", maxFailures, failures)
				}
			}
			loadPages(0)
			c.KillLastNode()
			loadPages(maxFailures)
		})
	}
}
