package redis

import (
	"fmt"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/redistest"
)

// A script's size is known only when it runs. The scripts of a pipeline still exceed --max-bytes by no
// more than sets do.
//
// The test uses one node. In a cluster, a replica that lags behind sees too much free space, so the
// excess depends on timing. Package integration tests a cluster in virtual time.
func TestPipelinedScriptsStayWithinMaxBytes(t *testing.T) {
	t.Parallel()
	const maxBytes, valueSize, scripts = 1 << 20, 10_000, 400
	node, client := harness.StartNodeWithRedisClient(t, "--buckets", "16")
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "c:", "--max-bytes", "1MiB", "--yes", "--http", node.HTTPAddr)
	harness.Eventually(t, "the node has counted the namespace", func() error { // Until then it enforces no limit
		var list api.NamespaceList
		if err := (&harness.Member{Process: node}).GetJSON("/v1/namespaces", &list); err != nil {
			return err
		}
		if list.CountAgeSeconds == nil || len(list.Unresponsive) > 0 {
			return harness.ErrNotYet
		}
		return nil
	})
	source := fmt.Sprintf("return redis.call('set', KEYS[1], string.rep('x', %d))", valueSize)
	var pipeline [][]string
	for i := range scripts {
		pipeline = append(pipeline, []string{"EVAL", source, "1", fmt.Sprint("c:", i)})
	}
	stored := 0
	for _, reply := range client.Pipeline(pipeline...) {
		switch {
		case reply == "+OK":
			stored += valueSize
		case !strings.Contains(reply, "is full"):
			t.Fatalf("got %s", reply)
		}
	}
	percent := 100 * stored / maxBytes
	t.Logf("the scripts have stored %d%% of the limit", percent)
	if percent < 95 || percent > 110 {
		t.Error("want 95% to 110%")
	}
}

func TestScriptsFollowLua51(t *testing.T) {
	t.Parallel()
	forRedisAndUnkai(t, nil, func(t *testing.T, p *harness.Process) {
		c := redistest.Dial(t, p.Addr)
		for source, want := range map[string]string{
			"return {string.find('f(x)', ')')}":                     "*[ :4 :4 ]",
			"--[=== x\nreturn 1":                                    ":1",
			"local t = {goto = 2} return t.goto":                    ":2",
			"local function f(...) return arg.n end return f(7, 8)": ":2",
			"return tonumber('0XFF', 16)":                           ":255",
			"return math.floor(math.log10(1e15))":                   ":15",
			"return string.format('%+x', 255)":                      `$"ff"`,
		} {
			if got := c.Do("EVAL", source, "0"); got != want {
				t.Errorf("%q: got %s, want %s", source, got, want)
			}
		}
	})
}
