package cli

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/cli/render"
)

const explainJSON = `{"key":"cart:7","bucket":5,"epoch":7,"hash":"ff","coordinator":"00000000000000aa","held":[
{"node":"00000000000000aa","exists":true,"ballot":"6008666946560.1","promise":"6008666947584.1","epoch":7,"cas":393783997009756161,"expiry":1700000000000,"size":5,"checksum":"c9420e5d"},
{"node":"00000000000000bb","tombstone":true,"ballot":"6008666946559.2","promise":"6008666946559.2","epoch":7,"checksum":"00000000"},
{"node":"00000000000000cc","error":"no connection"}]}`

func TestLocateAndExplain(t *testing.T) {
	s := newTestApp()
	if code := s.run("explain", "cart:7", "--http", serveRoute(t, "/v1/explain", 200, explainJSON)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "cart:7: bucket 5", "an item", "6008666946560.1", "2023-11-14T22:13:20Z", "c9420e5d", "a tombstone", "DIFFERS", "no connection")
	for line := range strings.Lines(s.out.String()) {
		if render.Width(strings.TrimSuffix(line, "\n")) > render.Columns {
			t.Errorf("wider than a terminal: %s", line)
		}
	}
	s = newTestApp()
	if code := s.run("locate", "a b", "c", "--http", serveRoute(t, "/v1/locate", 200, `{"key":"a b","bucket":4,"replicas":["n1","n2"],"joining":["n2","n3"],"coordinator":"n1"}`)); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "a b: bucket 4\n  n1  coordinator  leaving\n  n2\n  n3  joining\n")
	s = newTestApp()
	if code := s.run("locate"); code != 2 {
		t.Errorf("without a key: exit code %d", code)
	}
}

func TestExplainShowsVersions(t *testing.T) {
	one, two := api.KeyVersion{ID: "7.1", Size: 3, Checksum: "aa"}, api.KeyVersion{ID: "9.2", Tombstone: true}
	body, err := json.Marshal(api.Explanation{
		Key: "cart:7", Bucket: 3, Epoch: 4, Coordinator: "a", AlwaysWritable: true,
		States: []api.ReplicaState{
			{Node: "a", Promise: "1.1", Versions: []api.KeyVersion{one, two}},
			{Node: "b", Promise: "0.0"},
			{Node: "c", Error: "timed out"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	address := serveRoute(t, "/v1/explain", http.StatusOK, string(body))
	got, _ := newTestApp().mustRun(t, exitOK, "explain", "cart:7", "--http", address)
	const want = `cart:7: always writable, bucket 3, epoch 4, coordinated by a

NODE  VERSION  STATE
a     7.1      value
a     9.2      tombstone
b     -        no record
c     -        unknown

7.1: 3 bytes, checksum aa, flags 0, never expires

c: timed out

The replicas differ. A write is in flight, or repair has yet to reach this key.
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
