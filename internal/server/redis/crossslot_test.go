package redis

import (
	"strings"
	"testing"

	"unkai/internal/core/resp"
	"unkai/internal/core/topology"
)

// matchCrossSlot returns the pattern of an error with any hint.
func matchCrossSlot(err resp.Value) string {
	return "-" + strings.TrimSuffix(string(err.Bytes), hashTagHint) + "..."
}

func TestCrossSlotErrorsSayWhatIsMissing(t *testing.T) {
	s := newTestServer(t).enablePrograms()
	top := *s.top.Load()
	top.Namespaces = []topology.Namespace{{Prefix: []byte("on:"), R: 2, W: 2, HashTags: true}}
	s.setTopology(top, nil)
	const script = "EVAL redis.call('incr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 "
	for request, want := range map[string]string{
		"MSET limit:{joe}:a 1 limit:{joe}:b 2":    "or run 'unkai namespace set limit: --hash-tags'",
		"SELECT 1; RENAME l:{joe}a l:{joe}b":      "or run 'unkai namespace set @redis:1:l: --hash-tags'",
		"MULTI; SET {joe}a 1; SET {joe}b 2; EXEC": "or run 'unkai namespace set { --hash-tags'",
		script + "name {name}:value":              `or run 'unkai namespace set "" --hash-tags'`,
		"WATCH cart:1; MULTI; SET cart:2 v; EXEC": "or give the keys one {tag} and run 'unkai namespace set cart: --hash-tags'",
		"MSET a:$(b):{1}x 1 a:$(b):{1}y 2":        "or run 'unkai namespace set a: --hash-tags'",
		"MSET on:{1} 1 on:{2} 2":                  "or give the keys one {tag}",
	} {
		replies := s.pipe().Send(request)
		if got := replies[len(replies)-1]; !strings.HasPrefix(got, "-CROSSSLOT") || !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %s", request, got)
		}
	}
}
