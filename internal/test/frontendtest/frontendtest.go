// Package frontendtest creates frontends for the tests of the protocols, and reads their counters.
package frontendtest

import (
	"context"
	"net"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/stat"
)

// New is frontend.New with defaults for the required settings that most tests do not need.
func New(cfg frontend.Config) *frontend.Server {
	if cfg.Memory == nil {
		cfg.Memory = account.New(0)
	}
	if cfg.TTLLead == nil {
		cfg.TTLLead = func() int64 { return 0 }
	}
	if cfg.Audit == nil {
		cfg.Audit = func(api.Event) {}
	}
	if cfg.Lister == nil {
		cfg.Lister = noKeys{}
	}
	if cfg.Namespaces == nil {
		table := new(topology.NamespaceTable)
		cfg.Namespaces = func() *topology.NamespaceTable { return table }
	}
	return frontend.New(cfg)
}

type noKeys struct{}

func (noKeys) ListPage(context.Context, *kv.List) (kv.Page, error)       { return kv.Page{}, nil }
func (noKeys) EstimateCount(context.Context, [][]byte) (kv.Count, error) { return kv.Count{}, nil }

// Admit registers a connection, which the caller must serve. At the connection limit, it closes nc and returns nil.
func Admit(s *frontend.Server, nc net.Conn) *frontend.Conn {
	c, isAdmitted := s.Admit("", nc)
	if !isAdmitted {
		_ = nc.Close()
		return nil
	}
	return c
}

// Stats holds some of the statistics that a server reports.
type Stats struct {
	Commands  map[string]int64 // By memcached's names
	Evictions map[string]int64 // By cause

	OpenConnections, TotalConnections, RejectedConnections int64
	Panics, NoMemory, Failures, FailureCloses, InDoubt     int64
	BufferBytes                                            int64
}

// ReadStats returns what a server reports now.
func ReadStats(s *frontend.Server) Stats {
	var set stat.Set
	s.Report(&set)
	readMetric := func(name string) int64 {
		for _, v := range set {
			if v.Name == "unkai_"+name {
				return v.Value.(int64)
			}
		}
		panic("the server does not report the metric " + name)
	}
	clients := set.Object()["clients"].(map[string]any)
	readObject := func(key string) map[string]int64 {
		numbers := map[string]int64{}
		for name, value := range clients[key].(map[string]any) {
			numbers[name] = value.(int64)
		}
		return numbers
	}
	return Stats{
		Commands:            readObject("counts"),
		Evictions:           readObject("evicted"),
		OpenConnections:     readMetric("connections"),
		TotalConnections:    readMetric("connections_accepted_total"),
		RejectedConnections: readMetric("connections_rejected_total"),
		Panics:              readMetric("connections_panicked_total"),
		NoMemory:            readMetric("buffers_refused_total"),
		Failures:            readMetric("operations_failed_total"),
		FailureCloses:       readMetric("connections_failure_closed_total"),
		InDoubt:             readMetric("operations_in_doubt_total"),
		BufferBytes:         readMetric("buffers_bytes"),
	}
}
