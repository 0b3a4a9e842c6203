package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// awaitEvents returns the events that n lists, oldest first, once one has the given action.
func awaitEvents(t *testing.T, n *node.Node, action string) []api.Event {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for ; ; time.Sleep(20 * time.Millisecond) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%v/v1/events", n.HTTPAddr()), nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := httpClient(t).Do(req)
		if err != nil {
			t.Fatalf("no event %q: %v", action, err)
		}
		var list api.EventList
		decodeErr := json.NewDecoder(resp.Body).Decode(&list)
		if err := resp.Body.Close(); err != nil || decodeErr != nil {
			t.Fatal(err, decodeErr)
		}
		if slices.ContainsFunc(list.Events, func(e api.Event) bool { return e.Action == action }) {
			slices.Reverse(list.Events)
			return list.Events
		}
	}
}

func TestEventsAreMergedAcrossNodes(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		if got := dial(t, all[1]).roundTrip("flush_all\r\n"); got != "OK" {
			t.Fatal(got)
		}
		const password = "correct horse battery"
		for _, name := range []string{"app", "in valid"} {
			time.Sleep(time.Second)
			post(t, all[0], "/v1/users", api.UserRequest{Action: "add", Name: name, Permissions: []string{"read"}, Password: password}, new(api.Users))
		}
		time.Sleep(time.Second)
		stop(t, all[2])
		time.Sleep(5 * time.Second)
		events := awaitEvents(t, all[0], "job done")
		if text := fmt.Sprint(events); strings.Contains(text, password) {
			t.Errorf("the events contain a password: %s", text)
		}
		var got []string
		for _, e := range events {
			if e.Kind != api.EventJob {
				got = append(got, strings.TrimSpace(e.Action+" "+e.Target+" "+e.Outcome))
			}
		}
		if want := []string{"flush_all cluster ok", "user add app ok", "user add in valid rejected", "node down " + all[2].ID().String()}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestNodeRejectsDisabledFlushFromGateway(t *testing.T) {
	t.Parallel()
	n := startWith(t, func(c *node.Config) { c.DisableFlushAll = true })
	send := dialGateway(t, startGateway(t, n, ""))
	checkContains(t, send("set k 0 0 1\r\nv\r\nflush_all\r\nget k\r\n", "END\r\n"), "CLIENT_ERROR flush_all not allowed", "VALUE k")
	events := slices.DeleteFunc(awaitEvents(t, n, "flush_all"), func(e api.Event) bool { return e.Kind != api.EventAudit })
	if e := events[0]; len(events) != 1 || e.Outcome != api.OutcomeDenied || e.Gateway == "" || e.Client == "" {
		t.Errorf("got %+v", events)
	}
}

func TestAuditEventsNameAuthenticatedUser(t *testing.T) {
	t.Parallel()
	n := startWith(t, withDefaults)
	for _, req := range []api.UserRequest{
		{Action: "add", Name: "ops", Permissions: []string{"operate", "monitor"}, Password: "secret"},
		{Action: "add", Name: "app", Permissions: []string{"read", "write"}, Password: "word"},
		{Action: "require"},
	} {
		if _, err := n.Operator().ChangeUsers(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	checkContains(t, exchange(t, n, "set login 0 0 8\r\napp word\r\nflush_all\r\nquit\r\n", nil), "OK\r\n")
	doHTTP(t, n, http.MethodPost, "/v1/repair", "Bearer ops:secret", nil)
	doHTTP(t, n, http.MethodPost, "/v1/repair", "Bearer app:word", nil)
	doHTTP(t, n, http.MethodPost, "/v1/repair", "Bearer ops:guess", nil)
	doHTTP(t, n, http.MethodPost, "/v1/repair", "Bearer secret", nil) // The client omitted the username.

	text := doHTTP(t, n, http.MethodGet, "/v1/events", "Bearer ops:secret", nil).text
	var list api.EventList
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatal(text)
	}
	var got []string
	for _, e := range list.Events {
		if e.Kind == api.EventAudit {
			got = append(got, e.Action+" "+e.Outcome+" user="+e.User)
		}
	}
	slices.Sort(got)
	want := []string{"flush_all ok user=app", "repair denied user=", "repair denied user=", "repair denied user=app", "repair ok user=ops"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if strings.Contains(text, "secret") || strings.Contains(text, "guess") {
		t.Errorf("the events contain a password: %s", text)
	}
}
