// Package admin is the side door: health, metrics, status, jobs and profiles
// over HTTP, and keys. It gives the counters of the rooms their public names, and passes
// on what an operator wants.
package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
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
	// Snapshot is asked for every page, on any goroutine, from New until
	// Shutdown has returned: also while the node is starting or stopping.
	Snapshot func() Snapshot
	// Cluster is asked likewise. Without Cluster and Operator there are no pages for them.
	Cluster api.Cluster
	// Operator does what is asked for.
	Operator api.Operator
	// Clients runs operations on keys; nil while the node does not serve. Without the
	// function there is no /v1/keys.
	Clients func() *memcache.Server
	// Backup gives out the keys of the cluster part by part; nil while the node does not serve.
	// Without the function there is no /v1/backup.
	Backup func() Backup
	// Guard knows who may do what; nil: whoever comes may do everything.
	Guard *auth.Guard
	// OpenPeerPort: the node accepts other nodes and gateways without authentication.
	OpenPeerPort bool
	// Listen is the address as it was given, by whose name it may be asked.
	Listen string
	Log    *slog.Logger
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
		Handler:           s.expected(s.keys(s.routes())),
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

/healthz       200 while the process lives
/readyz        200 while the node serves, else 503 and why
/v1/status     what the node says of itself, JSON
/metrics       the same in figures, for Prometheus
/debug/pprof/  profiles of the process
`

const clusterIndex = `
/v1/nodes      what it knows of all nodes, JSON
/v1/locate     which replicas hold ?key=…, JSON
/v1/explain    what each of them holds of ?key=…, JSON
/v1/hot        which keys are asked for most, JSON
/v1/history    the last hour of all nodes: operations, failures, latencies, JSON
/v1/slow       the last operations that were slow or failed, JSON; POST says from when they are
/v1/jobs       the job that runs and the last ones, JSON; POST begins one
/v1/plan       POST: what a job would do, JSON
/v1/job        POST: pause, resume, cancel or throttle the job that runs
/v1/repair     how far the last repair is, or ?id=…, JSON; POST begins one
/v1/upgrade    which releases the nodes run, JSON; POST finishes an upgrade
/v1/namespaces which keys have an R and W of their own, JSON; POST sets or removes one
/v1/indexes    by which fields keys can be found, JSON; POST adds or removes one
/v1/users      who may do what, JSON; POST adds, changes or removes one
`

func (s *Server) routes() http.Handler {
	metrics := promhttp.HandlerFor(newRegistry(s.cfg.Snapshot), promhttp.HandlerOpts{
		MaxRequestsInFlight: maxScrapes,
		ErrorLog:            slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn),
	})
	mux := http.NewServeMux()
	page := func(pattern string, needs access.Right, timeout time.Duration, h http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			// A recorder in a test has no deadline, a connection has.
			err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout))
			if err != nil && !errors.Is(err, http.ErrNotSupported) {
				s.cfg.Log.Warn("an HTTP answer has no deadline", "err", err)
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
	now := s.cfg.Snapshot()
	switch {
	case now.State != "" || now.Refuses != "":
		s.fail(w, refusal{api.CodeNotReady, "not ready: " + cmp.Or(now.State, now.Refuses)})
	case now.Store.Full:
		s.text(w, http.StatusOK, "ready; the store is full: reads and deletes work, growth is refused\n")
	case now.problem() != "":
		s.text(w, http.StatusOK, "ready; "+now.problem()+"\n")
	default:
		s.text(w, http.StatusOK, "ready\n")
	}
}

func (s *Server) status(w http.ResponseWriter, _ *http.Request) {
	now := s.cfg.Snapshot()
	b, err := json.MarshalIndent(now.status(), "", "  ")
	if err != nil {
		s.cfg.Log.Error("the status cannot be written as JSON", "err", err)
		s.fail(w, refusal{api.CodeInternal, "the status cannot be written as JSON"})
		return
	}
	w.Header().Set("Content-Type", "application/json")
	s.write(w, append(b, '\n'))
}

func (s *Server) text(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(code)
	s.write(w, []byte(text))
}

func (s *Server) write(w http.ResponseWriter, b []byte) {
	if _, err := w.Write(b); err != nil {
		s.cfg.Log.Debug("an HTTP client went away", "err", err)
	}
}
