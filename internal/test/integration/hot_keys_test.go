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

// A failed cas and an aborted EXEC are conflicts, on whichever node their clients are. The keys of a hash tag count
// as one, which the report identifies by their hash.
func TestHotKeysReportConflictsAndGroups(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 2, enableRedis)
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "t:", HashTags: new(true)})
		writer := dial(t, all[0])
		for i := range 20 {
			n := all[i%2]
			watcher := dialRedis(t, n)
			watcher.Want("WATCH watched", "+OK")
			for _, key := range []string{"swapped", "watched", "t:{joe}cart"} {
				writer.expectReply("set "+key+" 0 0 1\r\nx\r\n", "STORED\r\n")
			}
			dial(t, n).expectReply("cas swapped 0 0 1 1\r\ny\r\n", "EXISTS\r\n")
			watcher.Pipeline([]string{"MULTI"}, []string{"SET", "watched", "y"}, []string{"EXEC"})
		}
		got := map[string]api.HotKey{}
		for _, k := range fetchReport[api.HotKeys](t, all[1], "/v1/hot").Keys {
			got[k.Key] = k
		}
		if got["swapped"].ConflictRate == 0 || got["watched"].ConflictRate == 0 || got["t: {joe}"].ConflictRate != 0 {
			t.Errorf("wrong conflicts: %+v", got)
		}
		hash := got["t: {joe}"].GroupHash
		if hash == "" || got["swapped"].GroupHash != "" {
			t.Fatalf("wrong groups: %+v", got)
		}
		page := fetchReport[api.KeyPage](t, all[1], "/v1/keys?after="+hash+"-"+hash)
		if len(page.Keys) != 1 || page.Keys[0].Key != "t:{joe}cart" {
			t.Errorf("the group's hash lists %+v", page)
		}
	})
}

func TestSlowLogHasListingsAndQueries(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const roundTrip = 200 * time.Millisecond
		n := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip).nodes[0]
		index := api.IndexRequest{Action: "add", Prefix: "user:", Field: "name"}
		if _, err := n.Operator().ChangeIndexes(t.Context(), index); err != nil {
			t.Fatal(err)
		}
		fetchBody(t, n, "/v1/keys?prefix=cart:")
		fetchBody(t, n, "/v1/keys?prefix=user:&name=joe")
		fetchBody(t, n, "/v1/keys?prefix=invalid:&name=joe") // The client's own mistake
		var got []string
		for _, op := range fetchReport[api.SlowLog](t, n, "/v1/slow").Operations {
			if op.ReplicaSeconds >= roundTrip.Seconds() || op.Error != "" {
				got = append(got, op.Kind+" "+op.Key)
			}
		}
		if want := []string{"query user:", "list cart:"}; !slices.Equal(got, want) {
			t.Errorf("the slow log has %q, want %q", got, want)
		}
	})
}
