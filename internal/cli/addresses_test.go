package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/test/testenv"
)

// The command under test only records its address, so a failure cannot reach the default node.
func TestConfiguredAddressIsUsedOrRefused(t *testing.T) {
	for _, test := range []struct {
		file, endpoint string
		want           string // Empty for a usage error
	}{
		{file: "http = 'db:1'\nlog-level = 'debug'", want: "db:1"},
		{file: "http = ':2'\ndata = 'x'", want: "127.0.0.1:2"},
		{file: "http = 'off'\ndata = 'x'"},
		{file: "endpoint = 'db:1'"},
		{file: "endpoints = ['db:1']\nlog-level = 'debug'"},
		{endpoint: "db:1"},
		{endpoint: "localhost:11211", want: adminclient.DefaultAddress},
		{file: "listen = ':3'", want: adminclient.DefaultAddress},
	} {
		a := &command.App{Err: io.Discard, Env: fakeEnv(map[string]string{"UNKAI_CONFIG": writeTempFile(t, test.file),
			"UNKAI_ENDPOINT": test.endpoint})}
		newRootCommand(a) // Supplies the names of the servers' settings
		opts := &command.Options{ConnectionOnly: true}
		var got string
		cmd := opts.BindAdmin(a, new(cobra.Command), "", func(context.Context, *command.Options, []string) error {
			got = opts.Client.Address
			return nil
		})
		if err := cmd.RunE(cmd, []string{"k"}); got != test.want || got == "" && !command.IsUsageError(err) {
			t.Errorf("%+v: address %q, error %v", test, got, err)
		}
	}
}

func TestServerFileSuppliesItsMemcachedPort(t *testing.T) {
	a := &command.App{Env: fakeEnv(map[string]string{"UNKAI_CONFIG": writeTempFile(t, "listen = ':3'")})}
	a.ServerSettings = []string{"listen"}
	cmd := &cobra.Command{RunE: func(*cobra.Command, []string) error { return nil }}
	endpoint := cmd.Flags().String("endpoint", "", "")
	if err := new(command.Options).BindMemcached(a, cmd, "endpoint").RunE(cmd, nil); err != nil ||
		*endpoint != "127.0.0.1:3" {
		t.Errorf("endpoint %q, error %v", *endpoint, err)
	}
}

func TestAddressListFailsOver(t *testing.T) {
	down, starting := testenv.RefusingAddr(t), serveRoute(t, "/readyz", http.StatusServiceUnavailable, "not ready")
	up := startNode(t).HTTPAddr().String()
	list := "--http=" + down + ", " + starting + "," + up
	runExpecting(t, exitOK, "status", list)
	runExpecting(t, exitOK, "set", "k", "v", list)
	importKey(t, exitOK, "imported", nil, list)
	runExpecting(t, exitOK, "get", "imported", "--config", writeTempFile(t, fmt.Sprintf("http = [%q, %q]", down, up)))
	runExpecting(t, exitUsage, "status", list+",typo")
	alsoDown := testenv.RefusingAddr(t)
	checkContains(t, "error", runExpecting(t, exitNoQuorum, "get", "k", "--http", down+","+alsoDown), down, alsoDown)
}

func TestServersIdentifyTheirCluster(t *testing.T) {
	own, other := startNode(t), startNode(t)
	client := clientOf(own)
	client.Cluster = new(netclient.ClusterPin)
	for _, step := range []struct {
		server interface {
			HTTPAddr() net.Addr
			ClientAddr() net.Addr
		}
		want error
	}{
		{own, nil},
		{startGateway(t, own), nil},
		{other, netclient.ErrOtherCluster},
		{startGateway(t, other), netclient.ErrOtherCluster},
	} {
		_, _, httpErr := adminclient.Identify.Get(t.Context(), client.At(step.server.HTTPAddr().String()))
		c, err := netclient.Dial(t.Context(), netclient.Config{Addrs: []string{step.server.ClientAddr().String()}, Cluster: client.Cluster})
		if err == nil {
			err = c.Close()
		}
		if !errors.Is(httpErr, step.want) || !errors.Is(err, step.want) {
			t.Errorf("got %v and %v, want %v", httpErr, err, step.want)
		}
	}
}
