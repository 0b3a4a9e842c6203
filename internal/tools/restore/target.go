// Package restore prepares a cluster for the keys of a backup. It recreates namespaces, indexes and users, so that
// the keys keep their consistency mode and their password protection. Package loader stores the keys, between
// [Target.RestoreSettings] and [Target.ApplyLimits].
//
// The target is the cluster that receives the backup, and its endpoints are memcached addresses of its nodes or
// gateways. Throughout the package, want holds the settings in the backup, and have those of the target.
//
// After a recovery, a restore can fill the target's suspect and lost buckets ([DataLoss]; package core/disaster defines
// them). The [Merger] then selects the keys, and [Placement] finds their hashes. users.go defines open clusters, and
// limits.go the placeholder for a limit.
package restore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/wait"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/loader"
)

// Target is the cluster that a backup is restored into. Set its exported fields before use.
//
// Keys go to the endpoints, but settings go to a node's HTTP address. Both must belong to the same cluster.
//
// A namespace gets its limits after its keys, because the limits could reject keys or shorten their TTLs. Until
// then, its --max-bytes is a placeholder, by which a repeated restore recognizes it (limits.go). A restore that
// enables authentication may add a temporary user for its remaining requests.
type Target struct {
	// Loader configures the connections that store the keys. RestoreSettings may change its credentials.
	Loader *loader.Config
	// Client has the command's credentials. If its address is empty, the endpoints supply one.
	Client adminclient.Client
	// AddressIsOptional means that the endpoints take precedence over the address of Client.
	AddressIsOptional bool
	// Prefix and Keys, unless they are empty, restrict the restore to the settings of these keys.
	Prefix string
	Keys   []string
	// Report receives a line for each restored setting and each note.
	Report func(line string)

	admin         adminclient.Client // Client, but without a login whose user does not exist yet
	skipped       []error            // settings that could not be restored, and that the keys do not depend on
	cleanUp       func() error       // removes the temporary user; nil if there is none
	temporaryUser string             // the same for each repetition of a restore
	placeholders  map[string]int64   // of the namespaces that await their settings, by prefix
	pendingLimits []backup.Namespace // for ApplyLimits
}

func (t *Target) notef(format string, args ...any) { t.Report("note: " + fmt.Sprintf(format, args...)) }

// isPartial reports whether the restore selects keys. It then leaves users and cluster-wide settings alone.
func (t *Target) isPartial() bool { return t.Prefix != "" || len(t.Keys) > 0 }

// Finish cleans up, and returns an error if some settings were not restored.
func (t *Target) Finish() error {
	for _, ns := range t.pendingLimits {
		t.notef("namespace %q has no limits until you repeat the restore or run 'unkai namespace set'", ns.Prefix)
	}
	if t.cleanUp != nil {
		t.skipped = append(t.skipped, t.cleanUp())
	}
	return errors.Join(t.skipped...)
}

// applySetting sends a change to the target and reports it. Its error is plain text, because a rejected
// setting is not a usage error of restore.
func applySetting[Request, Response any](
	ctx context.Context, t *Target, what string, route adminclient.PostRoute[Request, Response], request Request,
) error {
	ctx, cancel := context.WithTimeout(ctx, adminclient.NamespaceChangeTimeout)
	defer cancel()
	if _, _, err := route.Post(ctx, t.admin, request); err != nil {
		return fmt.Errorf("cannot restore %s: %s", what, err.Error())
	}
	t.Report("restored " + what)
	return nil
}

// connect finds the HTTP address of the cluster behind the endpoints, completes t.Client and t.admin,
// and returns the cluster's ID. It never guesses an address, which could be another cluster's.
func (t *Target) connect(ctx context.Context) (cluster string, err error) {
	if cluster, err = t.tryConnect(ctx); err != nil && t.AddressIsOptional { // UNKAI_HTTP may name the backup's source
		t.Client.Address, t.AddressIsOptional = "", false
		return t.tryConnect(ctx)
	}
	return cluster, err
}

// tryConnect uses the address of t.Client, or else the one that the endpoints report.
func (t *Target) tryConnect(ctx context.Context) (cluster string, err error) {
	var stats map[string]string
	for _, endpoint := range t.Loader.Endpoints {
		if stats, err = t.readStats(ctx, endpoint); err == nil {
			break
		}
	}
	if err != nil {
		return "", err
	}
	prefix, isGateway := stats["prefix"] // Only a gateway reports this setting, even if it is empty
	switch {
	case prefix != "":
		return "", fmt.Errorf(
			"the gateway adds prefix %q to all keys, so the backup's settings would not apply to them",
			prefix)
	case t.Client.Address != "":
	case isGateway || stats["http"] == "" || stats["http"] == "off":
		return "", errors.New("the endpoint does not lead to a node's HTTP address: pass one with --http")
	default:
		t.Client.Address = stats["http"]
	}
	t.admin = t.Client
	// On an open cluster, --login may name a user that this restore has yet to create. That does not apply to the login
	// file of a data directory (IsSingleNode), which names no user.
	if l := t.Client.Login; l != nil && !l.IsSingleNode() {
		users, _, err := adminclient.Users.Get(ctx, t.Client.WithLogin(nil))
		isLoginUser := func(u api.User) bool { return u.Name == l.Name }
		if err == nil && !users.AuthRequired && !slices.ContainsFunc(users.Users, isLoginUser) {
			t.admin.Login = nil
		}
	}
	all, _, err := t.admin.Nodes(ctx)
	if err != nil {
		return "", err
	}
	if stats["unkai_cluster"] != all.Cluster {
		return "", fmt.Errorf(
			"the HTTP address %s and --endpoint belong to different clusters: check --http and UNKAI_HTTP",
			t.Client.Address)
	}
	return all.Cluster, nil
}

// isCluster reports whether the endpoints belong to the cluster with that ID. It needs no permission.
func (t *Target) isCluster(ctx context.Context, id string) bool {
	for _, endpoint := range t.Loader.Endpoints {
		if stats, _, err := t.requestStatsWithLogin(ctx, endpoint, "stats"); err == nil {
			return stats["unkai_cluster"] == id
		}
	}
	return false
}

// requestStatsWithLogin is loader.RequestStats, and logs in if the endpoint requires it.
func (t *Target) requestStatsWithLogin(
	ctx context.Context, endpoint string, requests ...string,
) (stats map[string]string, remote string, err error) {
	stats, remote, err = loader.RequestStats(ctx, &netclient.Config{TLS: t.Loader.Client.TLS}, endpoint, requests...)
	if errors.Is(err, loader.ErrLoginRequired) && t.Loader.Client.Username != "" {
		return loader.RequestStats(ctx, &t.Loader.Client, endpoint, requests...)
	}
	return stats, remote, err
}

// readStats returns an endpoint's general statistics and settings.
// The value of "http" is an address that this machine can use, or empty.
func (t *Target) readStats(ctx context.Context, endpoint string) (map[string]string, error) {
	stats, remote, err := t.requestStatsWithLogin(ctx, endpoint, "stats", "stats settings")
	if err != nil {
		return nil, certs.SuggestTLS(fmt.Errorf("%s: %w", endpoint, err), t.Loader.Client.TLS)
	}
	if t.Loader.Client.TLS != nil { // the certificate is valid for this name
		remote = endpoint
	}
	host, port, err := net.SplitHostPort(stats["http"])
	switch {
	// The HTTP port is off, or closed to this machine.
	case err != nil, adminclient.IsLoopback(stats["http"]) && !adminclient.IsLoopback(remote):
		stats["http"] = ""
	case host == "" || net.ParseIP(host).IsUnspecified():
		host, _, _ = net.SplitHostPort(remote) // the connection succeeded, so it is valid
		stats["http"] = net.JoinHostPort(host, port)
	}
	return stats, nil
}

// probeAuth connects to each endpoint without credentials. It returns an endpoint that accepts
// such a client, if any, and whether some endpoint rejects it.
func (t *Target) probeAuth(ctx context.Context) (open string, rejected bool) {
	tlsConfig := t.Loader.Client.TLS
	if tlsConfig != nil { // a client certificate may identify a user
		tlsConfig = tlsConfig.Clone()
		tlsConfig.Certificates, tlsConfig.GetClientCertificate = nil, nil
	}
	for _, endpoint := range t.Loader.Endpoints {
		_, _, err := loader.RequestStats(ctx, &netclient.Config{TLS: tlsConfig}, endpoint, "stats")
		if err == nil {
			return endpoint, rejected
		}
		rejected = rejected || errors.Is(err, loader.ErrLoginRequired)
	}
	return "", rejected
}

// propagationTimeout is how long restore waits for gateways to require authentication, and for indexes.
// After that time, an endpoint without authentication fails the restore. An unfinished index only causes a
// note.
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
