package bench

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"
)

// ServerSpec is a server that takes part in a comparison.
type ServerSpec struct {
	Name string
	// Command is the command line of a server with these addresses.
	Command func(ServerConfig) []string
	// ServesProfiles: it serves profiles by HTTP as Go programs do.
	ServesProfiles bool
	// TLS: its place has a certificate, and clients are encrypted.
	TLS bool
}

// ServerConfig is where a server shall listen, and keep its data.
type ServerConfig struct {
	Listen, HTTP, Peer string
	Dir                string
	CertFile, KeyFile  string // files; "": clients are not encrypted
}

// noLonger is how long a request may take: where a machine or its disk stands still for some
// seconds that is a latency to be shown, and no error.
const noLonger = time.Minute

// FindMemcached looks for memcached, as it is started in every published figure.
func FindMemcached() (ServerSpec, error) {
	path, err := exec.LookPath("memcached")
	if err != nil {
		return ServerSpec{}, fmt.Errorf("the comparison requires memcached; install it, for example "+
			"with `apt-get install memcached`, `dnf install memcached` or `brew install memcached`: %w", err)
	}
	return MemcachedSpec("memcached", path), nil
}

// MemcachedSpec is the memcached at that path.
func MemcachedSpec(name, path string) ServerSpec {
	return ServerSpec{Name: name, Command: func(p ServerConfig) []string {
		host, port, err := net.SplitHostPort(p.Listen)
		if err != nil {
			panic(err) // Places are made here
		}
		args := []string{path, "-l", host, "-p", port, "-U", "0", "-t", "2", "-m", "4096", "-c", "4096"}
		if os.Geteuid() == 0 {
			args = append(args, "-u", "root") // it insists on being told
		}
		if p.CertFile != "" {
			args = append(args, "-Z", "-o", "ssl_chain_cert="+p.CertFile+",ssl_key="+p.KeyFile)
		}
		return args
	}}
}

// UnkaiSpec is the binary at that path with one of its stores, "memory" or "disk".
// A write is on disk before the reply.
func UnkaiSpec(path, store string) ServerSpec {
	return ServerSpec{Name: store, ServesProfiles: true, Command: func(p ServerConfig) []string {
		args := []string{path, "serve", "--data", filepath.Join(p.Dir, "data"), "--listen", p.Listen, "--http", p.HTTP, "--peer", p.Peer,
			"--store", store, "--sync", "always", "--request-timeout", noLonger.String()}
		if p.CertFile != "" {
			args = append(args, "--tls-cert", p.CertFile, "--tls-key", p.KeyFile, "--tls-optional", "http")
		}
		return args
	}}
}

// newPlace has addresses of the loopback interface that are free, and dir.
func newPlace(dir string) (p ServerConfig, err error) {
	for _, addr := range []*string{&p.Listen, &p.HTTP, &p.Peer} {
		l, err := net.Listen("tcp", loopback()+":0")
		if err != nil {
			return p, fmt.Errorf("find a free port: %w", err)
		}
		// All are held until all are found, so that they differ.
		defer func() { _ = l.Close() }()
		*addr = l.Addr().String()
	}
	p.Dir = dir
	return p, nil
}

// loopback is an address of this machine that is hardly anybody else's, so that a port which
// is free there stays so until the server takes it: connections of this machine to itself
// come from 127.0.0.1, each with a port. Where there is no other address it may be taken.
func loopback() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	process := os.Getpid()
	return fmt.Sprintf("127.%d.%d.%d", 129+process>>16&63, process>>8&255, process&255)
}
