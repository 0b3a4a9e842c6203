package integration_test

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/testenv"
)

// runVirtual runs a test in virtual time, in parallel with other tests. The helpers of this package
// then use an in-memory network, and a node with the disk store gets a memory store that outlives
// the node. Tests of sockets, TLS or the files of the store use real time. With -short, runVirtual
// skips the test.
func runVirtual(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	testenv.SkipIfShort(t)
	runVirtualSmoke(t, test)
}

// runVirtualSmoke is like runVirtual, but also runs the test with -short. It is for one or two quick
// tests of each main feature.
func runVirtualSmoke(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	now := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now)) // some packages measure time from the start of the process
		env := &virtualEnv{network: newMemNetwork(), stores: map[string]*memory.Engine{}}
		env.client = &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return env.network.Dial(ctx, address) },
		}}
		virtualEnvs.Store(t, env)
		t.Cleanup(func() {
			virtualEnvs.Delete(t)
			env.client.CloseIdleConnections()
			time.Sleep(time.Minute) // lets closed connections end; synctest reports what remains
			for _, s := range env.stores {
				if err := s.Close(); err != nil {
					t.Error(err)
				}
			}
		})
		test(t)
	})
}

// virtualEnv replaces the network and the disks of one test.
type virtualEnv struct {
	network *memNetwork
	client  *http.Client

	mu     sync.Mutex
	stores map[string]*memory.Engine // by path
}

var virtualEnvs sync.Map // testing.TB → *virtualEnv

// envOf returns nil for a test in real time.
func envOf(t testing.TB) *virtualEnv {
	if env, ok := virtualEnvs.Load(t); ok {
		return env.(*virtualEnv)
	}
	return nil
}

// retainedStore is a memory store that keeps its records when a node closes it.
type retainedStore struct{ *memory.Engine }

func (retainedStore) Close() error { return nil }

func (e *virtualEnv) openStore(path string, buckets int) (store.Engine, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stores[path] == nil {
		s, err := memory.Open(memory.Config{Buckets: buckets})
		if err != nil {
			return nil, err
		}
		e.stores[path] = s
	}
	return retainedStore{e.stores[path]}, nil
}

// startNode is node.Start in the environment of the test.
func startNode(ctx context.Context, t testing.TB, cfg node.Config) (*node.Node, error) {
	if env := envOf(t); env != nil {
		cfg.Bind = env.network.Listen
		if cfg.Dial == nil {
			cfg.Dial = env.network.dialerAt(cfg.Peer)
		}
		if cfg.Store == node.StoreDisk && cfg.Engine == nil {
			var err error
			if cfg.Engine, err = env.openStore(cfg.DataDir, cfg.Buckets); err != nil {
				return nil, err
			}
			cfg.OpenHints = func() (store.Engine, error) { return env.openStore(cfg.DataDir+"/hints", cfg.Buckets) }
		}
	}
	return node.Start(ctx, cfg)
}

// dialTCP is net.Dial on the network of the test.
func dialTCP(t testing.TB, address string) (net.Conn, error) {
	if env := envOf(t); env != nil {
		return env.network.Dial(context.Background(), address)
	}
	return net.Dial("tcp", address)
}

// listenTCP is net.Listen on the network of the test.
func listenTCP(t testing.TB, address string) (net.Listener, error) {
	if env := envOf(t); env != nil {
		return env.network.Listen(address)
	}
	return net.Listen("tcp", address)
}

// httpClient returns a client for the network of the test.
func httpClient(t testing.TB) *http.Client {
	if env := envOf(t); env != nil {
		return env.client
	}
	return http.DefaultClient
}
