package embed

import (
	"errors"
	"testing"

	"unkai/client"
	"unkai/internal/api"
	"unkai/internal/connect/netclient"
)

func changeUsers(t *testing.T, n *Node, req api.UserRequest) {
	t.Helper()
	must(t, errorOf(n.backend.node.Operator().ChangeUsers(t.Context(), req)))
}

func requireLogin(t *testing.T, n *Node, password string) {
	t.Helper()
	changeUsers(t, n, api.UserRequest{Action: "add", Name: "app", Password: password, Permissions: []string{"read", "write", "operate"}})
	changeUsers(t, n, api.UserRequest{Action: "require"})
}

func dialNode(t *testing.T, n *Node) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), []string{n.ListenAddr()}, client.Options{Username: "app", Password: "secret", Timeout: waitTimeout})
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	return c
}

func TestChangedPasswordIsDenied(t *testing.T) {
	t.Parallel()
	n := openSmall(t, t.TempDir(), Options{Listen: anyPort})
	setter, toucher := dialNode(t, n), dialNode(t, n)
	item := newItem("k", "v")
	must(t, setter.Set(t.Context(), item))
	requireLogin(t, n, "secret")
	must(t, setter.Set(t.Context(), item)) // The client logs in again
	must(t, toucher.Touch(t.Context(), "k", 0))

	changeUsers(t, n, api.UserRequest{Action: "password", Name: "app", Password: "changed"})
	wantError(t, setter.Set(t.Context(), item), client.ErrDenied, client.ErrNotApplied)
	wantError(t, toucher.Touch(t.Context(), "k", 0), client.ErrDenied, client.ErrNotApplied)
	for range 3 { // Exceeds the rate limit for logins
		for _, err := range callEveryMethod(t.Context(), setter, "k") {
			wantError(t, err, client.ErrDenied, client.ErrNotApplied)
		}
	}
}

func TestPasswordIsNotSentToAnotherCluster(t *testing.T) {
	t.Parallel()
	own := openSmall(t, t.TempDir(), Options{Listen: anyPort})
	other := openSmall(t, t.TempDir(), Options{Listen: anyPort})
	requireLogin(t, own, "secret")
	requireLogin(t, other, "different") // A login would fail with ErrDenied
	cfg := netclient.Config{Username: "app", Password: "secret", Timeout: waitTimeout, Cluster: new(netclient.ClusterPin)}
	get := func(n *Node) error {
		c := client.New(netclient.NewPinned(cfg, n.ListenAddr()))
		return errors.Join(errorOf(c.Get(t.Context(), "k")), c.Close())
	}
	wantError(t, get(own), client.ErrNotFound)
	wantError(t, get(other), client.ErrOtherCluster, client.ErrNotApplied)
}
