package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"unkai/internal/adminclient"
	"unkai/internal/api"
	"unkai/internal/cli/render"
	"unkai/internal/migrate/loader"
	"unkai/internal/netclient"
	"unkai/internal/wait"
)

// restoreTarget is the cluster that a backup's settings are restored into.
type restoreTarget struct {
	app    *app
	cfg    *loader.Config
	client adminclient.Client // has the command's credentials; its address is empty until connect, unless --http is set
	admin  adminclient.Client // client, but without a login whose user does not exist yet
	prefix string             // as in --prefix
	// addressIsOptional means that --endpoint takes precedence over the variable or file that set --http.
	addressIsOptional bool

	skipped []error      // settings that could not be restored, and that the keys do not depend on
	cleanUp func() error // removes the temporary user; nil if there is none
	// afterKeys holds the changes that must wait until the keys are restored.
	afterKeys []func() error
}

// finish cleans up, and returns an error if some settings were not restored.
func (t *restoreTarget) finish() error {
	for _, apply := range t.afterKeys {
		t.skipped = append(t.skipped, apply())
	}
	if t.cleanUp != nil {
		t.skipped = append(t.skipped, t.cleanUp())
	}
	return errors.Join(t.skipped...)
}

// applySetting sends a change to the target and reports it. Its error is plain text, because a rejected
// setting is not a usage error of restore.
func applySetting[Request, Response any](ctx context.Context, t *restoreTarget, what string, send func(context.Context, Request) (Response, []byte, error), request Request) error {
	ctx, cancel := context.WithTimeout(ctx, namespaceChangeTimeout)
	defer cancel()
	if _, _, err := send(ctx, request); err != nil {
		return fmt.Errorf("cannot restore %s: %s", what, err.Error())
	}
	t.app.printErr("%s\n", render.Wrap("restored "+what, "  "))
	return nil
}

// connect finds the HTTP address of the cluster behind the endpoints, completes t.client and t.admin,
// and returns the cluster's ID. It never guesses an address, which could be another cluster's.
func (t *restoreTarget) connect(ctx context.Context) (cluster string, err error) {
	if cluster, err = t.tryConnect(ctx); err != nil && t.addressIsOptional { // UNKAI_HTTP may name the backup's source
		t.client.Address, t.addressIsOptional = "", false
		return t.tryConnect(ctx)
	}
	return cluster, err
}

// tryConnect uses the address of t.client, or else the one that the endpoints report.
func (t *restoreTarget) tryConnect(ctx context.Context) (cluster string, err error) {
	var stats map[string]string
	for _, endpoint := range t.cfg.Endpoints {
		if stats, err = t.readStats(ctx, endpoint); err == nil {
			break
		}
	}
	if err != nil {
		return "", err
	}
	prefix, isGateway := stats["prefix"]
	switch {
	case prefix != "":
		return "", fmt.Errorf("the gateway adds prefix %q to all keys, so the backup's settings would not apply to them", prefix)
	case t.client.Address != "":
	case isGateway || stats["http"] == "" || stats["http"] == off:
		return "", errors.New("the endpoint does not lead to a node's HTTP address: pass one with --http")
	default:
		t.client.Address = stats["http"]
	}
	t.admin = t.client
	// On an open cluster, --login may name a user that this restore has yet to create.
	if l := t.client.Login; l != nil && !l.IsSingleNode() {
		users, _, err := t.client.WithLogin(nil).Users(ctx)
		if err == nil && !users.AuthRequired && !slices.ContainsFunc(users.Users, func(u api.User) bool { return u.Name == l.Name }) {
			t.admin.Login = nil
		}
	}
	all, _, err := t.admin.Nodes(ctx)
	if err != nil {
		return "", err
	}
	same := stats["unkai_cluster"] == all.Cluster
	if stats["unkai_cluster"] == "" { // an older release, whose gateways cannot be checked
		same = isGateway || slices.ContainsFunc(all.Nodes, func(n api.Node) bool { return n.ID == stats["kai_node"] })
	}
	if !same {
		return "", fmt.Errorf("the HTTP address %s and --endpoint belong to different clusters: check --http and %s", t.client.Address, envName("http"))
	}
	return all.Cluster, nil
}

// isCluster reports whether the endpoints belong to the cluster with that ID. It needs no permission.
func (t *restoreTarget) isCluster(ctx context.Context, id string) bool {
	for _, endpoint := range t.cfg.Endpoints {
		if stats, _, err := t.requestStatsWithLogin(ctx, endpoint, "stats"); err == nil {
			return stats["unkai_cluster"] == id
		}
	}
	return false
}

var errLoginRequired = errors.New("the cluster requires authentication: pass --login")

// requestStatsWithLogin is requestStats, and logs in if the endpoint requires it.
func (t *restoreTarget) requestStatsWithLogin(ctx context.Context, endpoint string, requests ...string) (stats map[string]string, remote string, err error) {
	stats, remote, err = requestStats(ctx, &netclient.Config{TLS: t.cfg.Client.TLS}, endpoint, requests...)
	if errors.Is(err, errLoginRequired) && t.cfg.Client.Username != "" {
		return requestStats(ctx, &t.cfg.Client, endpoint, requests...)
	}
	return stats, remote, err
}

// readStats returns an endpoint's general statistics and settings.
// The value of "http" is an address that this machine can use, or empty.
func (t *restoreTarget) readStats(ctx context.Context, endpoint string) (map[string]string, error) {
	stats, remote, err := t.requestStatsWithLogin(ctx, endpoint, "stats", "stats settings")
	if err != nil {
		return nil, suggestTLS(fmt.Errorf("%s: %w", endpoint, err), t.cfg.Client.TLS)
	}
	if t.cfg.Client.TLS != nil { // the certificate is valid for this name
		remote = endpoint
	}
	host, port, err := net.SplitHostPort(stats["http"])
	switch {
	case err != nil || adminclient.IsLoopback(stats["http"]) && !adminclient.IsLoopback(remote):
		stats["http"] = ""
	case host == "" || net.ParseIP(host).IsUnspecified():
		host, _, _ = net.SplitHostPort(remote) // the connection succeeded, so it is valid
		stats["http"] = net.JoinHostPort(host, port)
	}
	return stats, nil
}

// requestStats returns the merged replies to stats commands, and the server's IP address and port.
func requestStats(ctx context.Context, cfg *netclient.Config, endpoint string, requests ...string) (stats map[string]string, remote string, err error) {
	c, err := netclient.Connect(ctx, cfg, endpoint)
	if err != nil {
		return nil, "", err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return nil, "", err
	}
	stats, r := map[string]string{}, bufio.NewReader(c)
	for _, request := range requests {
		reply, err := netclient.ReadStats(c, r, request)
		if errors.Is(err, netclient.ErrLoginRequired) {
			return nil, "", errLoginRequired
		}
		if err != nil {
			return nil, "", fmt.Errorf("%s failed: %w", request, err)
		}
		maps.Copy(stats, reply)
	}
	return stats, c.RemoteAddr().String(), nil
}

// probeAuth connects to each endpoint without credentials. It returns an endpoint that accepts
// such a client, if any, and whether some endpoint rejects it.
func (t *restoreTarget) probeAuth(ctx context.Context) (open string, rejected bool) {
	tlsConfig := t.cfg.Client.TLS
	if tlsConfig != nil { // a client certificate may identify a user
		tlsConfig = tlsConfig.Clone()
		tlsConfig.Certificates, tlsConfig.GetClientCertificate = nil, nil
	}
	for _, endpoint := range t.cfg.Endpoints {
		_, _, err := requestStats(ctx, &netclient.Config{TLS: tlsConfig}, endpoint, "stats")
		if err == nil {
			return endpoint, rejected
		}
		rejected = rejected || errors.Is(err, errLoginRequired)
	}
	return "", rejected
}

// propagationTimeout is how long restore waits for gateways to require authentication, and for indexes.
const propagationTimeout = 10 * time.Second

// pollUntil calls done until it returns true, for at most propagationTimeout.
func pollUntil(ctx context.Context, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	for !done() {
		if wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return false
		}
	}
	return true
}
