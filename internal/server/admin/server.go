package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"unkai/internal/api"
	"unkai/internal/base/loglimit"
	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
	"unkai/internal/health/finding"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
)

// MaxConns is the maximum number of open connections.
// It keeps HTTP clients from using up the file descriptors that the store and the peers need.
// At the limit, a new connection replaces an idle one or waits; see limitListener.
const MaxConns = 512

// Limits of the server.
// They keep a slow or faulty client from holding memory or one of the MaxConns connections.
const (
	maxScrapes     = 4 // Concurrent requests for /metrics; further ones get status 503
	maxHeaderBytes = 16 << 10
	headerTimeout  = 5 * time.Second
	readTimeout    = 10 * time.Second
	idleTimeout    = 2 * time.Minute // Clients keep idle connections for 90 s and must close first
	defaultTimeout = 10 * time.Second
	changeTimeout  = 20 * time.Second // A change waits for other nodes to agree
	listTimeout    = 30 * time.Second // A page with values can be large
	countTimeout   = 3 * time.Minute  // Every node may count all its keys twice
	pprofTimeout   = 5 * time.Minute  // The client chooses a profile's duration
)

// Config configures a Server.
type Config struct {
	// Status is called concurrently from New until Shutdown has returned, also while the
	// process starts or stops.
	Status func() api.Status
	// Confirm, if set, completes a status with requests to the other nodes.
	Confirm func(context.Context, *api.Status, api.Confirmation) error
	// Cluster is called under the same conditions as Status. If it is nil, the cluster routes do not exist.
	Cluster api.ClusterInspector
	// Processes is called under the same conditions. If it is nil, its routes do not exist.
	Processes api.ProcessInspector
	// Operator performs cluster operations. It is required if Cluster is set.
	Operator api.Operator
	// Recoverer runs recoveries. If it is nil, /v1/recover does not exist.
	Recoverer api.Recoverer
	// Clients returns the server that runs key operations, or nil while the node is not serving. If
	// Clients itself is nil, /v1/keys does not exist.
	Clients func() *frontend.Server
	// KeysRefusal, if not empty, is the reason with which every request for keys or audit events is denied.
	KeysRefusal string
	// Deleter returns nil while the node is not serving. If Deleter itself is nil, prefixes cannot be
	// deleted. It requires Clients.
	Deleter func() *bulkdelete.Deleter
	// Backup returns the source of backups, or nil while the node is not serving. If Backup itself
	// is nil, /v1/backup does not exist.
	Backup func() BackupSource
	// RecordBackup records that a backup of all keys has completed. It is required if Backup is set.
	RecordBackup func(context.Context) error
	// SyncTopology gives the node every committed change of the topology. It is required if Backup is set.
	SyncTopology func(context.Context) error
	// Authenticator checks credentials and permissions. If it is nil, every request is allowed.
	Authenticator *auth.Authenticator
	// Audit, if set, is called once for each administrative change and bulk read, whatever its outcome.
	// withAudit selects the requests.
	Audit func(api.Event)
	// FormatNode, if set, adds the host name to a node ID in an audit event or an error response.
	FormatNode func(id string) string
	// Events returns the recent events. If it is nil, /v1/events does not exist.
	Events func(context.Context) (api.EventList, error)
	// OpenPeerPort reports whether the node accepts unauthenticated nodes and gateways.
	OpenPeerPort bool
	// Hosts are the names, with or without a port, that requests may use in addition to the
	// names of this machine. checkHost decides which requests are checked.
	Hosts []string
	// ListenAddrs are the process's listen addresses. Requests may use their host names too.
	ListenAddrs []string
	Log         *slog.Logger
}

// Server is the admin HTTP server. Nodes and gateways both run one, and their Config decides which routes
// exist. newMux lists the routes, each with its permission and its timeout.
// The exception is /v1/keys/KEY, which routeKeys serves without the mux.
type Server struct {
	http        http.Server
	cfg         Config
	maxConns    int
	hostNames   []string     // Names that are safe from DNS rebinding
	keyRequests atomic.Int64 // Requests for keys in flight
	lockoutLog  loglimit.Limiter
	wg          sync.WaitGroup // The goroutine of Start
}

// New returns a server that is not listening yet.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, maxConns: MaxConns, hostNames: loadHostNames(slices.Concat(cfg.Hosts, cfg.ListenAddrs))}
	s.http = http.Server{
		Handler:           s.checkHost(s.refuseKeys(s.routeKeys(s.addClusterHeader(s.newMux())))),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       readTimeout,
		IdleTimeout:       idleTimeout,
		ConnContext:       trackAuthentication,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelWarn),
	}
	return s
}

// Serve serves requests on l and closes l when it returns. It returns nil after Shutdown.
func (s *Server) Serve(l net.Listener) error {
	limited := newLimitListener(l, s.maxConns)
	s.http.ConnState = limited.onConnState
	err := s.http.Serve(limited)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve HTTP: %w", err)
}

// Shutdown stops listening and waits for the requests in flight. If ctx ends first, it closes their
// connections.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err == nil {
		return nil
	}
	return fmt.Errorf("stop HTTP: %w", errors.Join(err, s.http.Close()))
}

const baseRouteList = `unkai

/healthz       200 while the process runs
/readyz        200 while the node serves clients, else 503 with the reason
/v1/status     status of this process, JSON
/v1/identity   ID and addresses of this process, JSON
/metrics       Prometheus metrics
/debug/pprof/  Go profiles
`

const clusterRouteList = `
/v1/nodes      all nodes and their state, JSON
/v1/locate     the replicas of ?key=…, JSON
/v1/explain    each replica's version of ?key=…, JSON
/v1/hot        the most requested keys, JSON
/v1/history    operations, failures and latencies of the last hour, JSON
/v1/slow       recent slow and failed operations, JSON; POST sets the threshold
/v1/jobs       the running job and recent jobs, JSON; POST starts one
/v1/plan       POST: preview a job (dry run), JSON
/v1/job        POST: pause, resume, cancel or throttle the running job
/v1/repair     progress of the last repair, or of ?id=…, JSON; POST starts one
/v1/upgrade    the release of each node, JSON; POST finishes an upgrade
/v1/namespaces key prefixes with their own R and W, JSON; POST sets or removes one
/v1/indexes    secondary indexes, JSON; POST adds or removes one
/v1/users      users and their permissions, JSON; POST adds, changes or removes one
`

const targetRouteList = `/v1/targets/nodes     Prometheus service discovery of the nodes
/v1/targets/gateways  Prometheus service discovery of the gateways
`

const processRouteList = `/v1/settings   the settings of each node, JSON
/v1/debug      diagnostics of this node, or of the node or gateway ?id=…, JSON
/v1/gateways/remove   POST: remove stopped and lost gateways from the status
` + targetRouteList

// newMux registers the routes. A route's timeout is the write deadline of its response.
// noPermission marks a route that is public, or whose handler checks the client's permissions itself. anyUser requires
// only authentication, and monitorOrBackup either of those two permissions.
func (s *Server) newMux() http.Handler {
	metrics := promhttp.HandlerFor(newRegistry(s.cfg.Status), promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes,
		ErrorLog:            slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn),
	})
	mux := http.NewServeMux()
	handle := func(pattern string, required access.Permission, timeout time.Duration, h http.HandlerFunc) {
		mux.HandleFunc(pattern, s.withAudit(func(w http.ResponseWriter, r *http.Request) {
			// httptest.ResponseRecorder does not support deadlines.
			err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout))
			if err != nil && !errors.Is(err, http.ErrNotSupported) {
				s.cfg.Log.Warn("failed to set the deadline of an HTTP response", "err", err)
			}
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Content-Type-Options", "nosniff")
			r, httpErr := s.authorize(w, r, required)
			if httpErr != nil {
				s.writeError(w, *httpErr)
				return
			}
			h(w, r)
		}))
	}
	routeList := baseRouteList
	if s.cfg.Cluster != nil {
		routeList += clusterRouteList
		handle("GET /v1/nodes", monitorOrBackup, defaultTimeout, get(s, s.handleNodes))
		handle("GET /v1/locate", access.Monitor, defaultTimeout, getWithQuery(s, s.handleLocate))
		handle("GET /v1/explain", access.Operate, defaultTimeout, getWithQuery(s, s.handleExplain))
		handle("GET /v1/hot", access.Monitor, defaultTimeout, get(s, s.handleHotKeys))
		handle("GET /v1/history", access.Monitor, defaultTimeout, s.handleHistory)
		handle("GET /v1/slow", access.Monitor, defaultTimeout, get(s, s.handleSlowLog))
		handle("POST /v1/slow", access.Operate, defaultTimeout, post(s, s.handleSetSlowThreshold))
		handle("GET /v1/jobs", monitorOrBackup, defaultTimeout, get(s, s.cfg.Operator.Jobs))
		handle("POST /v1/jobs", access.Operate, changeTimeout, post(s, s.cfg.Operator.StartJob))
		handle("POST /v1/plan", access.Operate, defaultTimeout, post(s, s.cfg.Operator.PlanJob))
		handle("POST /v1/job", access.Operate, changeTimeout, post(s, s.handleControlJob))
		handle("GET /v1/repair", access.Monitor, defaultTimeout, getWithQuery(s, s.handleRepairProgress))
		handle("POST /v1/repair", access.Operate, changeTimeout, post(s, s.cfg.Operator.StartRepair))
		handle("GET /v1/upgrade", access.Monitor, defaultTimeout, get(s, s.handleUpgradeStatus))
		handle("POST /v1/upgrade", access.Operate, changeTimeout, post(s, s.cfg.Operator.FinishUpgrade))
		handle("GET /v1/namespaces", anyUser, defaultTimeout, get(s, s.handleNamespaces))
		handle("POST /v1/namespaces", access.Operate, countTimeout, post(s, s.handleSetNamespace))
		handle("GET /v1/indexes", monitorOrBackup, defaultTimeout, get(s, s.cfg.Operator.Indexes))
		handle("POST /v1/indexes", access.Operate, changeTimeout, post(s, s.cfg.Operator.ChangeIndexes))
		handle("GET /v1/users", noPermission, defaultTimeout, s.handleUsers)
		handle("POST /v1/users", access.Operate, changeTimeout, post(s, s.handleChangeUsers))
	}
	if s.cfg.Recoverer != nil {
		routeList += "/v1/recover    POST: start a recovery; /plan previews it, /acknowledge clears its losses\n"
		handle("POST /v1/recover", access.Operate, changeTimeout, post(s, s.cfg.Recoverer.StartRecovery))
		handle("POST /v1/recover/plan", access.Operate, changeTimeout, post(s, s.cfg.Recoverer.PlanRecovery))
		handle("POST /v1/recover/cancel", access.Operate, changeTimeout, post(s, s.handleCancelRecovery))
		handle("POST /v1/recover/compare", access.Operate, changeTimeout, post(s, s.cfg.Recoverer.CompareKeys))
		handle("POST /v1/recover/merged", access.Operate, changeTimeout, post(s, s.handleBackupMerged))
		handle("POST /v1/recover/acknowledge", access.Operate, changeTimeout, post(s, s.handleAcknowledgeLoss))
	}
	if s.cfg.Processes != nil {
		routeList += processRouteList
		handle("GET /v1/settings", access.Monitor, defaultTimeout, get(s, s.cfg.Processes.NodeSettings))
		handle("GET /v1/targets/nodes", access.Monitor, defaultTimeout, get(s, s.cfg.Processes.NodeTargets))
		handle("GET /v1/targets/gateways", access.Monitor, defaultTimeout, get(s, s.cfg.Processes.GatewayTargets))
		handle("POST /v1/gateways/remove", access.Operate, defaultTimeout, post(s, s.cfg.Processes.RemoveGateways))
		handle("GET /v1/debug", access.Operate, changeTimeout, s.handleDiagnostics)
	}
	if s.cfg.Events != nil {
		routeList += "/v1/events     recent administrative requests, node failures and jobs, JSON\n"
		handle("GET /v1/events", access.Monitor, defaultTimeout, get(s, s.handleEvents))
	}
	if s.cfg.Clients != nil {
		routeList += keysRouteList
		handle("GET /v1/keys", noPermission, listTimeout, s.handleListKeys)
	}
	if s.cfg.Backup != nil {
		routeList += backupRouteList
		handle("POST /v1/backup", access.Backup, defaultTimeout, s.handleBackup)
		handle("POST /v1/backup/completed", access.Backup, defaultTimeout, post(s, s.handleBackupCompleted))
		handle("GET /v1/backup/sync", access.Backup, changeTimeout, get(s, s.handleBackupSync))
	}
	handle("GET /{$}", noPermission, defaultTimeout, s.newIndexHandler(routeList))
	handle("GET /healthz",
		noPermission, defaultTimeout,
		func(w http.ResponseWriter, _ *http.Request) { s.writeText(w, http.StatusOK, "ok\n") })
	handle("GET /readyz", noPermission, defaultTimeout, s.handleReady)
	handle("GET /v1/status", monitorOrBackup, defaultTimeout, s.handleStatus)
	handle("GET /v1/identity", anyUser, defaultTimeout, get(s, s.handleIdentity))
	if s.cfg.Deleter != nil {
		handle(deletePrefixRoute, noPermission, listTimeout, s.handleDeletePrefix)
	}
	handle("GET /metrics", access.Monitor, defaultTimeout, metrics.ServeHTTP)
	handle("GET /debug/pprof/", access.Monitor, pprofTimeout, s.handleProfile)
	return addErrorCodes(mux)
}

// handleReady reports whether clients should be sent to this process. A full store counts as ready, because
// it still serves reads and deletes. With ?replicas, a node must also hold its replicas, so that an
// orchestrator does not count an empty node when it decides to stop another. With ?strong, most strong keys
// must also be available through this process.
func (s *Server) handleReady(w http.ResponseWriter, r *http.Request) {
	status := s.cfg.Status()
	var problems []string
	if status.Problem != "" {
		problems = append(problems, status.Problem)
	}
	// The route needs no login, so it omits the clients' errors.
	for _, f := range status.NodeHealth.Findings {
		problems = append(problems, fmt.Sprintf("%s is %s: %s", f.Process, strings.ToLower(finding.Label(f)), f.Text()))
	}
	switch {
	case !status.Ready || status.RejectReason != "":
		s.writeError(w, httpError{errcode.NotReady, "not ready: " + cmp.Or(status.RejectReason, status.State)})
	case status.LacksQuorum && r.URL.Query().Has("strong"):
		s.writeError(w, httpError{
			errcode.NotReady, "not ready: too few nodes are reachable to serve most strong keys; run 'unkai nodes'",
		})
	case status.AwaitingReplicas && r.URL.Query().Has("replicas"):
		s.writeError(w, httpError{
			errcode.NotReady, "not ready: this node does not hold its replicas; run 'unkai status' for the next step",
		})
	case status.Store != nil && status.Store.Full:
		s.writeText(w, http.StatusOK,
			"ready; the store is full: reads and deletes work, writes that need more space are rejected\n")
	case len(problems) > 0:
		s.writeText(w, http.StatusOK, "ready; "+strings.Join(problems, "; ")+"\n")
	default:
		s.writeText(w, http.StatusOK, "ready\n")
	}
}

func (s *Server) handleStatus(w http.ResponseWriter, r *http.Request) {
	status := s.cfg.Status()
	var err error
	if query := r.URL.Query(); s.cfg.Confirm != nil && query.Has("confirm") {
		confirmation := api.Confirmation{Probe: query.Has("probe"), Node: query.Get("node")}
		// An expired read deadline would cancel the request.
		s.setDeadlines(w, api.ConfirmTimeout, api.ConfirmTimeout)
		err = s.cfg.Confirm(r.Context(), &status, confirmation)
	}
	status.FaultTolerance = redactImpairments(status.FaultTolerance, grantOf(r.Context()))
	s.respondJSON(w, status, err)
}

// notReadyError returns the response to a request that needs a serving process.
func (s *Server) notReadyError() httpError {
	if status := s.cfg.Status(); !status.Ready {
		return httpError{errcode.NotReady, "not ready: " + status.State}
	}
	return httpError{errcode.NotReady, "not ready: starting"}
}

func (s *Server) writeText(w http.ResponseWriter, code int, text string) {
	text = api.EscapeControls(text)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(code)
	s.writeBody(w, []byte(text))
}

func (s *Server) writeBody(w http.ResponseWriter, b []byte) {
	if _, err := w.Write(b); err != nil {
		s.cfg.Log.Debug("failed to write an HTTP response", "err", err)
	}
}

const bugHint = "this is a bug in Unkai; report it with this log entry"
