// Package bugreport collects the archive of 'unkai debug'.
//
// It requests the reports about the cluster from one node. That node also fetches the diagnostics of
// the other nodes and of the gateways over the peer port, so their HTTP ports may be closed.
package bugreport

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
	nodestatus "unkai/internal/node/status"
)

// clusterRoutes are the routes below /v1/ that describe the cluster. None returns a value or a secret.
var clusterRoutes = []string{
	"status", "nodes", "jobs", "upgrade", "namespaces", "indexes", "history", "events", "slow", "hot",
}

const (
	// rootFolder contains all files of the archive.
	rootFolder = "unkai-debug"
	// maxConcurrent limits the processes that are profiled at once. One node usually relays all their
	// diagnostics, so this bounds its load. The other processes wait.
	maxConcurrent = 16
	// processTimeout exceeds the time for which a node waits for a gateway. The summary can therefore give the
	// node's error instead of a bare timeout.
	processTimeout = nodestatus.GatewayTimeout + 10*time.Second
)

// Collector writes one archive.
type Collector struct {
	Client adminclient.Client
	// Others are more HTTP addresses. They reach nodes that Client's node cannot.
	Others []string
	// WithKeys keeps the names of keys.
	WithKeys bool
	// OnProgress is called after each process, never concurrently.
	OnProgress func(done, all int)

	mu      sync.Mutex
	archive *tar.Writer
	err     error // The first write error
	summary Summary
}

// Summary is the file summary.json of an archive.
type Summary struct {
	Time     time.Time `json:"time"`
	HasKeys  bool      `json:"has_key_names"`
	Nodes    int       `json:"nodes"`
	Gateways int       `json:"gateways"`
	// Missing describes what could not be collected.
	Missing []string `json:"missing,omitempty"`
}

// process is a node or gateway to collect.
type process struct {
	id, name  string
	isGateway bool
	client    adminclient.Client // Of the node that collects it
	problem   string             // Why it cannot be collected, or ""
}

// Write writes a gzipped tar archive. Unreachable processes are not an error: Summary.Missing lists them.
func (c *Collector) Write(ctx context.Context, w io.Writer) (*Summary, error) {
	status, _, err := c.Client.Status(ctx)
	if err != nil {
		return nil, err
	}
	if status.Gateway {
		return nil, fmt.Errorf("%s is a gateway: pass a node's HTTP address with --http", c.Client.Address)
	}
	// Fail early if the user may not read the diagnostics. The list of users needs the same permission, and is quick.
	if _, _, err := adminclient.Users.Get(ctx, c.Client); errcode.Of(err) == errcode.PermissionDenied {
		return nil, err
	}
	compressed := gzip.NewWriter(w)
	c.archive = tar.NewWriter(compressed)
	c.summary = Summary{Time: time.Now().UTC().Truncate(time.Second), HasKeys: c.WithKeys}
	for _, route := range clusterRoutes {
		c.addRoute(ctx, route)
	}
	all := c.listProcesses(ctx, &status)
	done := 0
	wait.ForEachIndex(len(all), maxConcurrent, func(i int) {
		d, err := fetchDiagnostics(ctx, &all[i])
		c.mu.Lock()
		defer c.mu.Unlock()
		c.addProcess(&all[i], d, err)
		done++
		c.OnProgress(done, len(all))
	})
	slices.Sort(c.summary.Missing)
	c.addJSON("summary.json", c.summary)
	return &c.summary, errors.Join(ctx.Err(), c.err, c.archive.Close(), compressed.Close())
}

func (c *Collector) addRoute(ctx context.Context, route string) {
	body, _, err := adminclient.GetRoute[json.RawMessage]("/v1/"+route).Get(ctx, c.Client)
	if err != nil {
		c.addMissing("/v1/"+route, err.Error())
		return
	}
	c.addJSON(path.Join("cluster", route+".json"), body)
}

func (c *Collector) addMissing(what, why string) {
	if !c.WithKeys {
		why = redactText(why)
	}
	c.summary.Missing = append(c.summary.Missing, what+": "+why)
}

// listProcesses returns the nodes and gateways. The node of c.Client relays their diagnostics, except that a node
// which responds at one of c.Others is asked directly.
func (c *Collector) listProcesses(ctx context.Context, status *api.Status) []process {
	nodes := map[string]process{status.Node: {id: status.Node, name: status.Addresses.Peer, client: c.Client}}
	var all []process
	if list, _, err := c.Client.Nodes(ctx); err == nil { // addRoute has already reported a failure of this route
		for _, n := range slices.Concat(list.Nodes, list.Retired) {
			p := process{id: n.ID, name: n.Address(), client: c.Client}
			if !n.Alive {
				p.problem = "the node is unreachable"
			}
			nodes[n.ID] = p
		}
		for _, g := range list.GatewayList {
			p := process{id: g.ID, name: g.Name(), isGateway: true, client: c.Client}
			if g.Report == nil || g.Report.Process == nil {
				p.problem = "the gateway has not reported"
			}
			all = append(all, p)
		}
	}
	wait.ForEach(c.Others, func(_ int, address string) {
		client := c.Client.At(address)
		if s, _, err := client.Status(ctx); err == nil && !s.Gateway {
			c.mu.Lock()
			defer c.mu.Unlock()
			nodes[s.Node] = process{id: s.Node, name: cmp.Or(nodes[s.Node].name, s.Addresses.Peer), client: client}
		}
	})
	return slices.AppendSeq(all, maps.Values(nodes))
}

func fetchDiagnostics(ctx context.Context, p *process) (*api.Diagnostics, error) {
	if p.problem != "" {
		return nil, errors.New(p.problem)
	}
	ctx, cancel := context.WithTimeout(ctx, processTimeout)
	defer cancel()
	body, _, err := adminclient.GetRoute[json.RawMessage]("/v1/debug?id="+url.QueryEscape(p.id)).Get(ctx, p.client)
	if err != nil {
		return nil, err
	}
	d := new(api.Diagnostics)
	return d, json.Unmarshal(body, d)
}

// unsafeInName matches what must not reach a file name, because other processes choose the names.
var unsafeInName = regexp.MustCompile(`[^\w.-]|\.\.`)

func toFileName(name string) string { return unsafeInName.ReplaceAllString(name, "_") }

func (c *Collector) addProcess(p *process, d *api.Diagnostics, err error) {
	kind, count := "node", &c.summary.Nodes
	if p.isGateway {
		kind, count = "gateway", &c.summary.Gateways
	}
	if err != nil {
		c.addMissing(kind+" "+p.name, err.Error())
		return
	}
	*count++
	folder := path.Join(kind+"s", toFileName(p.name+"-"+p.id))
	c.addJSON(path.Join(folder, "status.json"), d.Status)
	c.addJSON(path.Join(folder, "settings.json"), d.Settings)
	c.addJSON(path.Join(folder, "events.json"), append([]api.Event{}, d.Events...))
	c.addFile(path.Join(folder, "metrics.txt"), []byte(d.Metrics))
	for _, name := range slices.Sorted(maps.Keys(d.Profiles)) {
		c.addFile(path.Join(folder, toFileName(name)), d.Profiles[name])
	}
	for _, problem := range d.Problems {
		c.addMissing(kind+" "+p.name, problem)
	}
}

func (c *Collector) addJSON(name string, v any) {
	text, err := json.Marshal(v)
	if err == nil && !c.WithKeys {
		text, err = redactJSON(text)
	}
	var indented bytes.Buffer
	if err == nil {
		err = json.Indent(&indented, text, "", "  ")
	}
	if err != nil {
		c.addMissing(name, err.Error())
		return
	}
	c.addFile(name, append(indented.Bytes(), '\n'))
}

func (c *Collector) addFile(name string, contents []byte) {
	if c.err != nil {
		return
	}
	c.err = c.archive.WriteHeader(&tar.Header{
		Name:    path.Join(rootFolder, name),
		Mode:    0o600,
		Size:    int64(len(contents)),
		ModTime: c.summary.Time,
	})
	if c.err == nil {
		_, c.err = c.archive.Write(contents)
	}
}
