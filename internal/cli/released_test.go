package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/cli/bulkcmd"
	"unkai/internal/cli/clustercmd"
	"unkai/internal/cli/command"
	"unkai/internal/cli/keycmd"
	"unkai/internal/cli/workloadcmd"
	"unkai/internal/health/finding"
	"unkai/internal/node"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/tools/bench"
)

// releasedNamesFile lists all names that programs outside this repository may depend on.
const releasedNamesFile = "testdata/released.txt"

// compatibilityAdvice explains how to keep an old name working, by the first word of its line.
var compatibilityAdvice = map[string]string{
	"command":  "the old name stays as one of the Aliases of the new command",
	"flag":     "the old flag stays on the same variable, with MarkDeprecated",
	"variable": "it goes with its flag, which stays on the same variable, with MarkDeprecated",
	"toml":     "it goes with its flag, which stays on the same variable, with MarkDeprecated",
	"exit":     "a new meaning gets a number of its own",
	"route":    "the old route is answered by the same handler",
	"json":     "rename the field of Go alone; where the key itself must change, give both",
	"metric":   "rename the variable of Go alone; where the name itself must change, give both",
	"finding":  "alerts are routed by it: rename the variable of Go alone",
	"stats":    "give both names",
	"file":     "a directory of an earlier release has to open: read the old name, too",
}

// Every released name must work in all later releases. New names may change until -update records
// them at a release. -update never removes a name.
func TestReleasedNames(t *testing.T) {
	current := map[string]bool{}
	add := func(format string, args ...any) { current[fmt.Sprintf(format, args...)] = true }
	addCommandNames(add)
	addJSONNames(add)
	for _, kind := range finding.Kinds() {
		add("finding %s", kind.Code)
	}
	addAdminNames(t, add)
	addNodeNames(t, add)

	text, err := os.ReadFile(releasedNamesFile)
	if err != nil && !*update {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		if current[line] {
			continue
		}
		kind, _, _ := strings.Cut(line, " ")
		t.Errorf("released name is missing: %s\n\tto keep it working: %s. If no release had it, remove the line from %s", line, compatibilityAdvice[kind], releasedNamesFile)
		current[line] = true
	}
	if *update {
		text := strings.Join(slices.Sorted(maps.Keys(current)), "\n") + "\n"
		if err := os.WriteFile(releasedNamesFile, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// addCommandNames adds the commands, their settings and the exit codes.
func addCommandNames(add func(string, ...any)) {
	var walk func(cmd *cobra.Command, parent string)
	walk = func(cmd *cobra.Command, parent string) {
		for _, name := range append([]string{cmd.Name()}, cmd.Aliases...) {
			commandLine := strings.TrimSpace(parent + " " + name)
			add("command %s", commandLine)
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
				add("flag %s --%s", commandLine, f.Name)
				for _, value := range listEnumValues(f) {
					add("flag %s --%s=%s", commandLine, f.Name, value)
				}
			})
			for _, sub := range cmd.Commands() {
				walk(sub, commandLine)
			}
			if !readsEnvironment(strings.Fields(commandLine)[1:]) {
				continue
			}
			for _, name := range command.SettingNames(cmd.Flags()) {
				isConnection, isClient := slices.Contains(command.ConnectionSettings, name),
					cmd.Flags().Lookup("login") != nil
				if !isConnection && slices.Contains(keyCommands, strings.TrimPrefix(commandLine, "unkai ")) {
					continue
				}
				add("variable %s %s", commandLine, command.EnvName(name))
				if cmd.Flags().Lookup(command.ConfigFlag) != nil && (isConnection || !isClient) {
					add("toml %s %s", commandLine, name)
				}
			}
			if cmd.Flags().Lookup(command.ConfigFlag) != nil {
				add("variable %s %s", commandLine, command.EnvName(command.ConfigFlag))
			}
		}
	}
	walk(newRootCommand(&command.App{}), "")
	for name, code := range map[string]int{
		"ok": exitOK, "failed": exitFailed, "usage": exitUsage, "conflict": exitConflict, "no-quorum": exitNoQuorum,
		"unequal": exitUnverified, "removed": exitRemoved, "not-found": exitNotFound,
		"in-doubt": exitInDoubt, "siblings": exitSiblings,
		"after-save": exitAfterSave, "signal": exitSignal,
	} {
		add("exit %d %s", code, name)
	}
}

// readsEnvironment reports whether a command reads its flags from the environment. It runs the
// command, and aborts it with a panic at the first lookup.
func readsEnvironment(args []string) (reads bool) {
	if len(args) > 0 && args[0] == "bench" {
		return false // Running it would start a benchmark
	}
	defer func() { reads = recover() != nil }()
	o := &command.App{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard,
		Env: func(string) (string, bool) { panic("it does") }}
	for range 3 { // Add arguments until their number is valid
		run(o, args)
		args = append(args, "1")
	}
	return false
}

// addJSONNames adds the JSON keys of requests, responses and command output.
func addJSONNames(add func(string, ...any)) {
	for where, v := range map[string]any{
		"GET /v1/status": api.Status{}, "GET /v1/nodes": api.NodeList{}, "GET /v1/locate": api.Location{},
		"GET /v1/explain": api.Explanation{}, "GET /v1/keys": api.KeyPage{},
		"GET /v1/keys?count": api.KeyCount{}, "GET /v1/jobs": api.JobList{},
		"GET /v1/repair": api.RepairReport{},
		"POST /v1/plan":  api.Plan{}, "POST /v1/jobs": api.Job{}, "POST /v1/job": api.JobList{},
		"POST /v1/repair":       api.RepairReport{},
		"body of POST /v1/plan": api.JobRequest{}, "body of POST /v1/jobs": api.JobRequest{}, "body of POST /v1/job": api.JobAction{},
		"GET /v1/upgrade": api.UpgradeStatus{}, "POST /v1/upgrade": api.UpgradeStatus{}, "body of POST /v1/upgrade": api.FinishUpgradeRequest{},
		"body of POST /v1/repair": api.RepairRequest{},
		"GET /v1/indexes":         api.IndexList{}, "POST /v1/indexes": api.IndexList{}, "body of POST /v1/indexes": api.IndexRequest{},
		"GET /v1/namespaces": api.NamespaceList{}, "POST /v1/namespaces": api.NamespaceList{}, "body of POST /v1/namespaces": api.NamespaceRequest{},
		"GET /v1/events": api.EventList{}, "GET /v1/hot": api.HotKeys{}, "GET /v1/history": api.History{}, "GET /v1/slow": api.SlowLog{}, "body of POST /v1/slow": api.SlowLogRequest{},
		"GET /v1/users": api.Users{}, "body of POST /v1/users": api.UserRequest{},
		// These commands have their own JSON; the others print an API response.
		"unkai get": keycmd.GetOutput{}, "unkai set": keycmd.KeyOutput{}, "GET /v1/identity": api.Identity{},
		"unkai keys": api.Key{}, "unkai version": command.BuildInfo{}, "unkai verify": workloadcmd.VerifySummary{},
		"unkai placement simulate": []clustercmd.SimulationStep{},
		"unkai bench":              bench.Report{}, "unkai bench compare": bench.ComparisonResult{},
		"unkai import": bulkcmd.ImportSummary{}, "unkai restore": bulkcmd.ImportSummary{},
		"unkai backup": bulkcmd.BackupSummary{},
	} {
		walkJSONKeys(reflect.TypeOf(v), "", func(key, kind string) { add("json %s: %s %s", where, key, kind) })
	}
}

// walkJSONKeys calls add with the path, such as survival.away[], and the kind of every value in t.
func walkJSONKeys(t reflect.Type, at string, add func(key, kind string)) {
	if t == reflect.TypeFor[time.Time]() {
		t = reflect.TypeFor[string]()
	}
	switch t.Kind() {
	case reflect.Pointer:
		walkJSONKeys(t.Elem(), at, add)
	case reflect.Slice:
		walkJSONKeys(t.Elem(), at+"[]", add)
	case reflect.Map:
		walkJSONKeys(t.Elem(), at+"{}", add)
	case reflect.Struct:
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case f.Anonymous && name == "":
				walkJSONKeys(f.Type, at, add)
			case f.IsExported() && name != "-" && f.Type != reflect.TypeFor[api.OtherStats]():
				walkJSONKeys(f.Type, strings.TrimPrefix(at+"."+cmp.Or(name, f.Name), "."), add)
			}
		}
	case reflect.String:
		add(at, "text")
	case reflect.Bool:
		add(at, "bool")
	default:
		add(at, "number")
	}
}

// addDeclaredKeys adds the keys of /v1/status that statistics declare.
func addDeclaredKeys(add func(string, ...any), at string, value any) {
	object, isObject := value.(map[string]any)
	switch {
	case at == "clients.counts" || at == "clients.evicted": // Their fields are maps
	case isObject:
		for key, v := range object {
			addDeclaredKeys(add, strings.TrimPrefix(at+"."+key, "."), v)
		}
	default:
		walkJSONKeys(reflect.TypeOf(value), at, func(key, kind string) { add("json GET /v1/status: %s %s", key, kind) })
	}
}

// addAdminNames adds the routes and metrics of a node that has every feature.
func addAdminNames(t *testing.T, add func(string, ...any)) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	status := fullStatus(t)
	addDeclaredKeys(add, "", status.Stats.Object())
	s := admin.New(admin.Config{
		Events:   func(context.Context) (api.EventList, error) { return api.EventList{}, nil },
		Cluster:  struct{ api.ClusterInspector }{}, // Registers the routes; never called
		Operator: struct{ api.Operator }{},
		Clients:  func() *frontend.Server { return nil },
		Status:   func() api.Status { return status },
		Log:      slog.New(slog.DiscardHandler),
	})
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	defer func() {
		if err := errors.Join(s.Shutdown(t.Context()), <-served); err != nil {
			t.Error(err)
		}
	}()
	send := func(method, path string) (http.Header, string) {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+l.Addr().String()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		w, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(w.Body)
		if err := errors.Join(err, w.Body.Close()); err != nil {
			t.Fatal(err)
		}
		return w.Header, string(body)
	}
	_, index := send(http.MethodGet, "/")
	for _, path := range regexp.MustCompile(`(?m)^/\S*`).FindAllString(index, -1) {
		h, _ := send(http.MethodOptions, path) // No route accepts OPTIONS, so the response lists the allowed methods
		for method := range strings.SplitSeq(h.Get("Allow"), ", ") {
			if method != http.MethodHead { // Implied by GET
				add("route %s %s", method, path)
			}
		}
	}
	_, metrics := send(http.MethodGet, "/metrics")
	for line := range strings.Lines(metrics) {
		if name, _, _ := strings.Cut(line, " "); strings.HasPrefix(name, "unkai_") {
			add("metric %s", name)
		}
	}
}

// addNodeNames adds the stats names and the files of a data directory.
func addNodeNames(t *testing.T, add func(string, ...any)) {
	var data string
	one := startMemoryNode(t, func(cfg *node.Config) { data = cfg.DataDir })
	defer stopMemoryNode(t, one)
	// A job for a stopped node keeps running, so the job's stats are present.
	two := startMemoryNode(t, func(cfg *node.Config) { cfg.Join = []string{one.PeerAddr()} })
	stopMemoryNode(t, two)
	if _, err := one.Operator().StartJob(t.Context(), api.JobRequest{Kind: "attach", Nodes: []string{two.ID().String()}, Force: true}); err != nil {
		t.Fatal(err)
	}
	for _, section := range []string{"", "settings", "items", "slabs", "cluster", "peers"} {
		command := strings.TrimSpace("stats " + section)
		for _, name := range readStatNames(t, one.ClientAddr().String(), command) {
			add("%s %s", command, strings.Replace(name, two.ID().String(), "NODE", 1))
		}
	}
	files, err := os.ReadDir(data)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		add("file %s", f.Name())
	}
}

// readStatNames returns the names that one stats command reports.
func readStatNames(t *testing.T, address, command string) (names []string) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := fmt.Fprintf(c, "%s\r\n", command); err != nil {
		t.Fatal(err)
	}
	for s := bufio.NewScanner(c); s.Scan() && s.Text() != "END"; {
		words := strings.Fields(s.Text())
		if len(words) < 2 || words[0] != "STAT" {
			t.Fatalf("%s: %q", command, s.Text())
		}
		if slices.Contains(names, words[1]) {
			t.Errorf("%s has %s twice", command, words[1])
		}
		names = append(names, words[1])
	}
	return names
}

func startMemoryNode(t *testing.T, change func(*node.Config)) *node.Node {
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes, cfg.Zone = filepath.Join(t.TempDir(), "data"), node.StoreMemory, 8<<20, "a"
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Log, cfg.Attach = slog.New(slog.DiscardHandler), node.AttachManual
	change(&cfg)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func stopMemoryNode(t *testing.T, n *node.Node) {
	if err := n.Stop(context.Background()); err != nil {
		t.Error(err)
	}
}
