// Package admin is the HTTP server of nodes and gateways. It serves health checks, metrics,
// status, profiles, cluster operations and keys.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"unkai/internal/api"
	"unkai/internal/auth"
	"unkai/internal/core/access"
	"unkai/internal/memcache"
)

// MaxConns is how many connections the server has at once.
const MaxConns = 512

// Limits of the server.
const (
	maxScrapes    = 4 // of the metrics at once
	maxHeader     = 16 << 10
	headerTimeout = 5 * time.Second
	readTimeout   = 10 * time.Second
	idleTimeout   = 2 * time.Minute // clients keep connections for 90 s: who closes first must be they
	pageTimeout   = 10 * time.Second
	changeTimeout = 20 * time.Second
	listTimeout   = 30 * time.Second // with values a page is long
	countTimeout  = 3 * time.Minute  // all nodes may count all their keys, twice
	pprofTimeout  = 5 * time.Minute  // profiles take as long as they are asked to
)

// Config is what the server needs.
type Config struct {
	// Status is called concurrently from New until Shutdown has returned, also while the
	// process starts or stops.
	Status func() api.Status
	// Cluster is asked likewise. Without Cluster and Operator there are no pages for them.
	Cluster api.ClusterInspector
	// Operator does what is asked for.
	Operator api.Operator
	// Clients runs operations on keys; nil while the node does not serve. Without the
	// function there is no /v1/keys.
	Clients func() *memcache.Server
	// Backup gives out the keys of the cluster part by part; nil while the node does not serve.
	// Without the function there is no /v1/backup.
	Backup func() BackupSource
	// Authenticator knows who may do what; nil: whoever comes may do everything.
	Authenticator *auth.Authenticator
	// OpenPeerPort: the node accepts other nodes and gateways without authentication.
	OpenPeerPort bool
	// Hosts are the names, with or without a port, that requests on a loopback address may use
	// in addition to the names of this machine.
	Hosts []string
	Log   *slog.Logger
}

// Server answers HTTP requests.
type Server struct {
	http        http.Server
	cfg         Config
	keyRequests atomic.Int64 // that run
}

// New is a server that does not listen yet.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg}
	s.http = http.Server{
		Handler:           s.checkHost(s.keys(s.routes())),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       readTimeout,
		IdleTimeout:       idleTimeout,
		ConnContext:       trackAuthentication,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelWarn),
	}
	return s
}

// Serve answers on l until Shutdown, and closes it. It returns nil after a
// Shutdown.
func (s *Server) Serve(l net.Listener) error {
	b := newBounded(l, MaxConns)
	s.http.ConnState = b.state
	err := s.http.Serve(b)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve HTTP: %w", err)
}

// Shutdown stops listening and waits for the requests under way until ctx
// ends; then it cuts them off.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err == nil {
		return nil
	}
	return fmt.Errorf("stop HTTP: %w", errors.Join(err, s.http.Close()))
}

const index = `unkai

/healthz       200 while the process runs
/readyz        200 while the node serves clients, else 503 with the reason
/v1/status     status of this process, JSON
/metrics       Prometheus metrics
/debug/pprof/  Go profiles
`

const clusterIndex = `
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

func (s *Server) routes() http.Handler {
	metrics := promhttp.HandlerFor(newRegistry(s.cfg.Status), promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes,
		ErrorLog:            slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn),
	})
	mux := http.NewServeMux()
	page := func(pattern string, needs access.Permission, timeout time.Duration, h http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			// A recorder in a test has no deadline, a connection has.
			err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout))
			if err != nil && !errors.Is(err, http.ErrNotSupported) {
				s.cfg.Log.Warn("failed to set the deadline of an HTTP response", "err", err)
			}
			w.Header().Set("Cache-Control", "no-store")
			w.Header().Set("X-Content-Type-Options", "nosniff")
			if no := s.mayAsk(w, r, needs); no != nil {
				s.fail(w, *no)
				return
			}
			h(w, r)
		})
	}
	pages := index
	if s.cfg.Cluster != nil {
		pages += clusterIndex
	}
	if s.cfg.Clients != nil {
		pages += keysIndex
	}
	if s.cfg.Backup != nil {
		pages += backupIndex
		page("POST /v1/backup", access.Operate, pageTimeout, s.backup)
	}
	page("GET /{$}", anybody, pageTimeout, s.front(pages))
	page("GET /healthz", anybody, pageTimeout, func(w http.ResponseWriter, _ *http.Request) { s.text(w, http.StatusOK, "ok\n") })
	page("GET /readyz", anybody, pageTimeout, s.ready)
	page("GET /v1/status", access.Monitor, pageTimeout, s.status)
	if s.cfg.Cluster != nil {
		page("GET /v1/nodes", access.Monitor, pageTimeout, s.nodes)
		page("GET /v1/locate", access.Monitor, pageTimeout, s.locate)
		page("GET /v1/explain", access.Operate, pageTimeout, s.explain)
		page("GET /v1/hot", access.Monitor, pageTimeout, s.hot)
		page("GET /v1/history", access.Monitor, pageTimeout, s.history)
		page("GET /v1/slow", access.Monitor, pageTimeout, s.slow)
		page("POST /v1/slow", access.Operate, pageTimeout, s.setSlow)
		page("GET /v1/jobs", access.Monitor, pageTimeout, s.jobs)
		page("POST /v1/jobs", access.Operate, changeTimeout, s.begin)
		page("POST /v1/plan", access.Operate, pageTimeout, s.plan)
		page("POST /v1/job", access.Operate, changeTimeout, s.steer)
		page("GET /v1/repair", access.Monitor, pageTimeout, s.repaired)
		page("POST /v1/repair", access.Operate, changeTimeout, s.repair)
		page("GET /v1/upgrade", access.Monitor, pageTimeout, s.upgrade)
		page("POST /v1/upgrade", access.Operate, changeTimeout, s.finish)
		page("GET /v1/namespaces", anybody, pageTimeout, s.namespaces)
		page("POST /v1/namespaces", access.Operate, countTimeout, s.setNamespace)
		page("GET /v1/indexes", access.Monitor, pageTimeout, s.indexes)
		page("POST /v1/indexes", access.Operate, changeTimeout, s.changeIndexes)
		page("GET /v1/users", access.Operate, pageTimeout, s.users)
		page("POST /v1/users", access.Operate, changeTimeout, s.changeUsers)
	}
	if s.cfg.Clients != nil {
		page("GET /v1/keys", anybody, listTimeout, s.listKeys)
	}
	page("GET /metrics", access.Monitor, pageTimeout, metrics.ServeHTTP)
	page("GET /debug/pprof/", access.Monitor, pprofTimeout, pprof.Index)
	page("GET /debug/pprof/cmdline", access.Monitor, pprofTimeout, pprof.Cmdline)
	page("GET /debug/pprof/profile", access.Monitor, pprofTimeout, pprof.Profile)
	page("GET /debug/pprof/symbol", access.Monitor, pprofTimeout, pprof.Symbol)
	page("GET /debug/pprof/trace", access.Monitor, pprofTimeout, pprof.Trace)
	return addCodes(mux)
}

// ready says whether clients should be sent here. A full store still reads and
// deletes, so it is ready, and says so.
func (s *Server) ready(w http.ResponseWriter, _ *http.Request) {
	now := s.cfg.Status()
	switch {
	case !now.Ready || now.RejectReason != "":
		s.fail(w, refusal{api.CodeNotReady, "not ready: " + cmp.Or(now.RejectReason, now.State)})
	case now.Store != nil && now.Store.Full:
		s.text(w, http.StatusOK, "ready; the store is full: reads and deletes work, writes that need more space are rejected\n")
	case now.Problem != "":
		s.text(w, http.StatusOK, "ready; "+now.Problem+"\n")
	default:
		s.text(w, http.StatusOK, "ready\n")
	}
}

func (s *Server) status(w http.ResponseWriter, _ *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Status(), nil })
}

// notReady returns the response to a request that needs a serving process.
func (s *Server) notReady() refusal {
	if now := s.cfg.Status(); !now.Ready {
		return refusal{api.CodeNotReady, "not ready: " + now.State}
	}
	return refusal{api.CodeNotReady, "not ready: starting"}
}

// writeJSON sends encoded JSON. It escapes the control characters that encoding/json leaves raw.
func (s *Server) writeJSON(w http.ResponseWriter, encoded []byte) {
	w.Header().Set("Content-Type", "application/json")
	s.write(w, []byte(api.EscapeControls(string(encoded))+"\n"))
}

func (s *Server) text(w http.ResponseWriter, code int, text string) {
	text = api.EscapeControls(text)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(code)
	s.write(w, []byte(text))
}

func (s *Server) write(w http.ResponseWriter, b []byte) {
	if _, err := w.Write(b); err != nil {
		s.cfg.Log.Debug("failed to write an HTTP response", "err", err)
	}
}

const bugHint = "this is a bug in Unkai; report it with this log entry"
