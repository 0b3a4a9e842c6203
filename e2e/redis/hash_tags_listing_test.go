package redis

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

func TestHashTagsPagesKeepTheirLimit(t *testing.T) {
	t.Parallel()
	node, client := harness.StartNodeWithRedisClient(t)
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "", "--hash-tags", "--http", node.HTTPAddr)
	var want []string
	for tag, size := range []int{1, 3, 5, 10, 62} {
		request := []string{"MSET"}
		for i := range size {
			key := fmt.Sprintf("k{%d}-%d", tag, i)
			request = append(request, key, "v")
			want = append(want, key)
		}
		if reply := client.Do(request...); reply != "+OK" {
			t.Fatal(reply)
		}
	}
	slices.Sort(want)
	for _, last := range []string{"", "-ffffffffffffffff"} {
		var got []string
		for cursor := "0000000000000000"; cursor != "" && len(got) <= len(want); {
			code, body := node.HTTPGet(t, "/v1/keys?prefix=k%7B&limit=5&after="+cursor+last)
			var page api.KeyPage
			if err := json.Unmarshal([]byte(body), &page); err != nil || code != http.StatusOK || len(page.Keys) > 5 {
				t.Fatalf("after %s: status %d, %d keys, error %v", cursor, code, len(page.Keys), err)
			}
			for _, k := range page.Keys {
				got = append(got, k.Key)
			}
			cursor = page.Cursor
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
