package admin

import (
	"net"
	"net/http"
)

// MaxMetricsConns is the maximum number of open connections to the metrics port. Only monitoring systems use the port.
const MaxMetricsConns = 32

const metricsRouteList = `unkai

/healthz  200 while the process runs
/readyz   200 while it serves clients, else 503 with the reason
/metrics  Prometheus metrics
`

// StartMetrics is like Start, but the server has only metrics, service discovery and health checks, and
// requires no authentication. It uses only cfg.Status, cfg.Processes, cfg.Hosts, cfg.ListenAddrs and cfg.Log.
func StartMetrics(l net.Listener, cfg Config, onError func(error)) *Server {
	s := New(Config{
		Status:      cfg.Status,
		Processes:   cfg.Processes,
		Hosts:       cfg.Hosts,
		ListenAddrs: cfg.ListenAddrs,
		Log:         cfg.Log,
	})
	all := s.http.Handler // Only the routes below reach it.
	mux := http.NewServeMux()
	for _, pattern := range []string{"GET /metrics", "GET /healthz", "GET /readyz"} {
		mux.Handle(pattern, all)
	}
	routeList := metricsRouteList
	if cfg.Processes != nil {
		routeList += targetRouteList
		mux.Handle("GET /v1/targets/", all)
	}
	mux.HandleFunc("GET /{$}",
		func(w http.ResponseWriter, _ *http.Request) { s.writeText(w, http.StatusOK, routeList) })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		s.writeText(w, http.StatusNotFound,
			"this is the --metrics port; use the --http address for keys and administration\n")
	})
	s.http.Handler = mux
	s.http.WriteTimeout = defaultTimeout
	s.maxConns = MaxMetricsConns
	return s.start(l, onError)
}
