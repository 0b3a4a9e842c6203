package integration_test

import (
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

func TestLockedOutApplicationIsReported(t *testing.T) {
	changes := map[string]api.UserRequest{
		"new password": {Action: "password", Name: "app", Password: "other"},
		"removed user": {Action: "remove", Name: "app"},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) { testLockout(t, startCluster(t, 2, enableRedis), change) })
		})
	}
}

func testLockout(t *testing.T, all []*node.Node, change api.UserRequest) {
	changeUsers := func(req api.UserRequest) {
		if _, err := all[0].Operator().ChangeUsers(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
	}
	repeat := func(want string, send func() string) {
		t.Helper()
		for range 10 {
			checkContains(t, send(), want)
			time.Sleep(time.Second)
		}
	}
	expectLockout := func() {
		t.Helper()
		s := expectVerdict(t, api.HealthCritical, "clients_locked_out", all...)
		checkContains(t, s.Findings[0].Fact, "user app")
		for _, n := range all {
			checkContains(t, fetchBody(t, n, "/metrics"), `code="clients_locked_out"`)
			if _, text := mustReadyz(t, n); strings.Contains(text, "user app") {
				t.Errorf("anyone can read the user: %s", text)
			}
		}
		if objection := findRestartObjection(t, all[0], all[1]); strings.Contains(objection, "login") {
			t.Error(objection)
		}
		time.Sleep(time.Minute)
		expectVerdict(t, api.HealthHealthy, "", all...)
	}
	changeUsers(api.UserRequest{Action: "add", Name: "app", Permissions: []string{"read"}, Password: "word"})
	changeUsers(api.UserRequest{Action: "add", Name: "ops", Permissions: []string{"operate"}, Password: "secret"})
	open := dialRedis(t, all[1])
	checkContains(t, open.Do("AUTH", "app", "word"), "OK")
	clients := fetchReport[api.Users](t, all[0], "/v1/users").Users[0].Clients
	if len(clients) != 1 || clients[0].Connections != 1 || clients[0].Process.ID != all[1].ID().String() {
		t.Errorf("the clients of the user are %+v", clients)
	}
	changeUsers(change)

	t.Log("a stranger guesses the password")
	repeat("WRONGPASS", func() string { return dialRedis(t, all[1]).Do("AUTH", "app", "guess") })
	expectVerdict(t, api.HealthHealthy, "", all...)

	t.Log("the application keeps its connection")
	repeat("NOAUTH", func() string { return open.Do("GET", "k") })
	expectLockout()

	t.Log("the application connects for each request")
	repeat("WRONGPASS", func() string { return dialRedis(t, all[1]).Do("AUTH", "app:word") })
	expectLockout()
}
