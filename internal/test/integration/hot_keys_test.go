package integration_test

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// pollAsUser fetches path with the given login until want accepts the response.
func pollAsUser[T any](t *testing.T, n *node.Node, path, login string, beforeEach func(), want func(*T) bool) {
	t.Helper()
	authorization := "Basic " + base64.StdEncoding.EncodeToString([]byte(login))
	for until := time.Now().Add(testTimeout); ; {
		beforeEach()
		got := new(T)
		a := doHTTP(t, n, http.MethodGet, path, authorization, nil)
		if err := json.Unmarshal([]byte(a.text), got); err != nil {
			t.Fatalf("%s: %v", a.text, err)
		}
		if want(got) {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("as %s: %s", login, a.text)
		}
	}
}

// Any node reports the hot keys of the whole cluster. A user who may not read a key sees its rate
// and replicas, but not the key.
func TestHotKeysAndFailures(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 2, withDefaults)
		first, second := dial(t, all[0]), dial(t, all[1])
		read := func() {
			for range 10 {
				first.roundTrip("mg cart:7 s\r\n")
				second.roundTrip("mg stock:7 s\r\n")
			}
		}
		for _, u := range []api.UserRequest{
			{Action: "add", Name: "all", Permissions: []string{"read", "monitor"}, Password: "x"},
			{Action: "add", Name: "cart", Permissions: []string{"read", "monitor"}, Prefixes: []string{"cart:"}, Password: "x"},
			{Action: "add", Name: "none", Permissions: []string{"operate"}, Password: "x"},
		} {
			if _, err := all[0].Operator().ChangeUsers(t.Context(), u); err != nil {
				t.Fatal(err)
			}
		}
		for login, visible := range map[string][]string{"all:x": {"cart:7", "stock:7"}, "cart:x": {"", "cart:7"}, "none:x": {"", ""}} {
			pollAsUser(t, all[0], "/v1/hot", login, read, func(got *api.HotKeys) bool {
				var keys []string
				for _, k := range got.Keys {
					if k.Hidden != (k.Key == "") || len(k.Replicas) != 2 || k.Rate <= 0 {
						t.Errorf("as %s: %+v", login, k)
					}
					keys = append(keys, k.Key)
				}
				slices.Sort(keys)
				return slices.Equal(keys, visible)
			})
		}
		// Failures and the slow log threshold on one node are visible on the other.
		for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) { // The second node learns of the users later
			third := dial(t, all[1])
			if third.roundTrip("set any 0 0 5\r\nall x\r\n") == "STORED" && strings.Contains(third.roundTrip("set cart:7 0 0 1\r\nx\r\n"), "may not write") {
				break
			}
			if time.Now().After(until) {
				t.Fatal("a user who may only read can write")
			}
		}
		for login, key := range map[string]string{"all:x": "cart:7", "none:x": ""} {
			pollAsUser(t, all[0], "/v1/slow", login, func() { post(t, all[1], "/v1/slow", api.SlowLogRequest{ThresholdSeconds: 0.25}, nil) }, func(got *api.SlowLog) bool {
				at := slices.IndexFunc(got.Operations, func(o api.SlowOperation) bool { return strings.Contains(o.Error, "may not write") })
				return got.ThresholdSeconds == 0.25 && at >= 0 && got.Operations[at].Key == key && got.Operations[at].Node == all[1].ID().String()
			})
		}
		pollAsUser(t, all[0], "/v1/history", "none:x", func() {}, func(got *api.History) bool { return len(got.Nodes) == 2 && got.Unresponsive == nil })
	})
}
