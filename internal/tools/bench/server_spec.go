package bench

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// ServerSpec describes how to start a server for a comparison.
type ServerSpec struct {
	Name string
	// Command returns the server's command line.
	Command func(ServerConfig) []string
	// ServesProfiles is true if the server has the net/http/pprof endpoints.
	ServesProfiles bool
	// TLS gives the server a certificate and makes clients use TLS.
	TLS bool
}

// ServerConfig holds a server's addresses and data directory.
type ServerConfig struct {
	Listen, HTTP, Peer string
	Dir                string
	CertFile, KeyFile  string // Empty without TLS
}

// compareTimeout is the request timeout in a comparison. It is long so that a stalled machine or
// disk shows up as latency instead of errors.
const compareTimeout = time.Minute

// FindMemcached finds memcached in PATH. The result has the flags used for all published
// benchmarks.
func FindMemcached() (ServerSpec, error) {
	path, err := exec.LookPath("memcached")
	if err != nil {
		return ServerSpec{}, fmt.Errorf("the comparison requires memcached; install it, for example "+
			"with `apt-get install memcached`, `dnf install memcached` or `brew install memcached`: %w", err)
	}
	return MemcachedSpec("memcached", path), nil
}

// MemcachedSpec describes the memcached binary at path. It runs without UDP, with 2 threads, 4 GiB of
// memory and up to 4096 connections.
func MemcachedSpec(name, path string) ServerSpec {
	return ServerSpec{Name: name, Command: func(cfg ServerConfig) []string {
		host, port, err := net.SplitHostPort(cfg.Listen)
		if err != nil {
			panic(err) // child.FreeAddrs returns only valid addresses
		}
		args := []string{path, "-l", host, "-p", port, "-U", "0", "-t", "2", "-m", "4096", "-c", "4096"}
		if os.Geteuid() == 0 {
			args = append(args, "-u", "root") // memcached requires -u when run as root
		}
		if cfg.CertFile != "" {
			args = append(args, "-Z", "-o", "ssl_chain_cert="+cfg.CertFile+",ssl_key="+cfg.KeyFile)
		}
		return args
	}}
}

// UnkaiSpec describes the unkai binary at path with the store "memory" or "disk". The disk store
// fsyncs each write before the reply.
func UnkaiSpec(path, store string) ServerSpec {
	return ServerSpec{Name: store, ServesProfiles: true, Command: func(cfg ServerConfig) []string {
		args := []string{
			path, "serve", "--data", filepath.Join(cfg.Dir, "data"), "--listen", cfg.Listen, "--http", cfg.HTTP,
			"--peer", cfg.Peer, "--store", store, "--sync", "always", "--request-timeout", compareTimeout.String(),
		}
		if cfg.CertFile != "" {
			args = append(args, "--tls-cert", cfg.CertFile, "--tls-key", cfg.KeyFile, "--tls-optional", "http")
		}
		return args
	}}
}
