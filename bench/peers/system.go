package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"unkai/bench/internal/host"
)

// numNodes is the number of data nodes in every system.
const numNodes = 3

const opTimeout = 2500 * time.Millisecond

// systemSpec describes how to find and start a system under test.
type systemSpec struct {
	name string
	// writes and reads describe the durability and consistency guarantees.
	writes, reads string
	// An optional system runs only if --only lists it.
	optional    bool
	installHint string
	find        func(ctx context.Context, bin string, s settings) (string, error)
	start       func(ctx context.Context, program, dir string, s settings) (cluster, error)
	program     string
}

// cluster is a running system.
type cluster interface {
	// connect opens one client of one of the nodes.
	connect(ctx context.Context, node int) (client, error)
	// findLeader returns the index of the leader, or -1 if there is none.
	findLeader(ctx context.Context) (int, error)
	// processes returns all processes. The first three are the data nodes, in order.
	processes() *host.Group
}

// client runs one operation at a time.
type client interface {
	// get returns an error if the key is missing.
	get(key string) error
	put(key string, value []byte) error
	// compareAndSwap reads a key and replaces that version. won is false if another client changed
	// the key first.
	compareAndSwap(key string, value []byte) (won bool, err error)
	close()
}

func allSystems() []systemSpec {
	return []systemSpec{unkaiSpec(), etcdSpec(), natsSpec("nats"), valkeySpec(), natsSpec("nats-lazy")}
}

func systemNames() (out []string) {
	for _, c := range allSystems() {
		out = append(out, c.name)
	}
	return out
}

// buildProgram builds pkg in dir, or in this module if dir is empty.
func buildProgram(ctx context.Context, dir, pkg, out string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", "build", "-o", out, pkg)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if b, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", pkg, err, b)
	}
	return out, nil
}

func findModuleDir(ctx context.Context) (string, error) {
	b, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	mod := strings.TrimSpace(string(b))
	if filepath.Base(mod) != "go.mod" {
		return "", errors.New("run this program in the bench directory")
	}
	return filepath.Dir(mod), nil
}
