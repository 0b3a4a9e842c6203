package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/access"
	"unkai/internal/peer"
)

// CPUProfileTime is the length of the CPU profile in a bug report.
const CPUProfileTime = 2 * time.Second

// Another node must be able to wait for the profile.
const _ = uint64(peer.DefaultCallTimeout - CPUProfileTime)

// CollectDiagnostics returns this process's part of a bug report. It takes CPUProfileTime. It modifies the
// caller's events, to hide their key prefixes.
func CollectDiagnostics(
	ctx context.Context, status func() api.Status, settings []api.Setting, events []api.Event,
) *api.Diagnostics {
	d := &api.Diagnostics{Settings: settings, Events: events, Profiles: map[string][]byte{}}
	addProblem := func(part string, err error) {
		if err != nil {
			d.Problems = append(d.Problems, fmt.Sprintf("%s: %v", part, err))
		}
	}
	// The operate permission does not allow reading keys, and this process may not know who has asked.
	// A bug report gets the keys of impairments from /v1/nodes instead.
	redacted := status()
	redacted.FaultTolerance = redactImpairments(redacted.FaultTolerance, &access.Grant{})
	for i := range events {
		events[i].HideKeyPrefix()
	}
	var err error
	d.Status, err = json.Marshal(redacted)
	addProblem("status", err)
	d.Metrics, err = formatMetrics(status)
	addProblem("metrics", err)
	if Profiles == nil { // The profiles of an embedded node belong to its program.
		return d
	}
	// Level 1 groups equal stacks. Level 2 would add the arguments of calls, which can hold keys or values.
	for _, p := range []struct {
		name, file string
		level      int
	}{{"goroutine", "goroutines.txt", 1}, {"heap", "heap.pprof", 0}} {
		var b bytes.Buffer
		addProblem(p.file, pprof.Lookup(p.name).WriteTo(&b, p.level))
		d.Profiles[p.file] = b.Bytes()
	}
	var cpu bytes.Buffer
	if err := pprof.StartCPUProfile(&cpu); err != nil {
		addProblem("cpu.pprof", err)
		return d
	}
	addProblem("cpu.pprof", wait.Sleep(ctx, CPUProfileTime))
	pprof.StopCPUProfile()
	d.Profiles["cpu.pprof"] = cpu.Bytes()
	return d
}

// formatMetrics returns the response to GET /metrics.
func formatMetrics(status func() api.Status) (string, error) {
	response := &bufferedResponse{header: http.Header{}, code: http.StatusOK}
	request := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/metrics"}}
	promhttp.HandlerFor(newRegistry(status), promhttp.HandlerOpts{}).ServeHTTP(response, request)
	if response.code != http.StatusOK {
		return "", errors.New(response.String())
	}
	return response.String(), nil
}

// bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	bytes.Buffer
	header http.Header
	code   int
}

func (r *bufferedResponse) Header() http.Header { return r.header }

func (r *bufferedResponse) WriteHeader(code int) { r.code = code }

// handleDiagnostics serves /v1/debug, from which 'unkai debug' builds a bug report. The parameter id
// selects another node or a gateway. The route requires the operate permission (server.go).
func (s *Server) handleDiagnostics(w http.ResponseWriter, r *http.Request) {
	if err := rejectWebPages(r); err != nil {
		s.writeError(w, err)
		return
	}
	s.setDeadlines(w, changeTimeout, changeTimeout) // An expired read deadline would cancel the request.
	d, err := s.cfg.Processes.Diagnostics(r.Context(), r.URL.Query().Get("id"))
	s.respondEncoded(w, json.Marshal, d, err)
}
