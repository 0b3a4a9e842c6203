package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/datapath/router"
	"unkai/internal/node"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
)

const (
	updateCommand = "go test ./internal/cli -run TestReferenceDocs -update"
	// generatedMarker ends the hand-written part of a reference page.
	generatedMarker = "<!-- The rest of this page is generated. Edit the Go source, then run: " + updateCommand + " -->\n"
)

// TestReferenceDocs checks that the generated part of each reference page matches the program.
// With -update it rewrites that part.
func TestReferenceDocs(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, generate := range map[string]func(*testing.T) string{
		"CLI.md":           generateCommands,
		"CONFIGURATION.md": generateSettings,
		"METRICS.md":       generateMetrics,
		"LOG-MESSAGES.md":  generateLogMessages,
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join("..", "..", "docs", "reference", name)
			page, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			intro, got, ok := strings.Cut(string(page), generatedMarker)
			if !ok {
				t.Fatalf("%s lacks the line %s", path, generatedMarker)
			}
			switch want := generate(t); {
			case got == want || t.Failed():
			case *update:
				if err := os.WriteFile(path, []byte(intro+generatedMarker+want), 0o644); err != nil {
					t.Fatal(err)
				}
			default:
				t.Errorf("docs/reference/%s is out of date; run: %s", name, updateCommand)
			}
		})
	}
}

// formatHeader starts a section that holds one table.
func formatHeader(title string, columns ...string) string {
	return "\n## " + title + "\n\n" + formatRow(columns...) + strings.Repeat("|---", len(columns)) + "|\n"
}

func formatRow(cells ...string) string {
	row := "|"
	for _, cell := range cells {
		row += " " + strings.ReplaceAll(strings.Join(strings.Fields(cell), " "), "|", `\|`) + " |"
	}
	return row + "\n"
}

// formatCode returns a comma-separated list of code spans.
func formatCode(words ...string) string {
	if list := strings.Join(words, "`, `"); list != "" {
		return "`" + list + "`"
	}
	return ""
}

var quotedCommand = regexp.MustCompile(`'(unkai [^']*)'`)

// formatText converts program text to Markdown.
func formatText(text string) string {
	return quotedCommand.ReplaceAllString(text, "`$1`")
}

// connectionFlags are the flags of every command that connects to a cluster.
var connectionFlags = []string{command.ConfigFlag, "http", "login", "tls-ca", "tls-cert", "tls-key"}

// describeConnectionFlags returns the help entries of the connection flags, or nil if cmd lacks one.
func describeConnectionFlags(cmd *cobra.Command) (entries []string) {
	for _, name := range connectionFlags {
		f := cmd.Flag(name)
		if f == nil || f.Hidden {
			return nil
		}
		single := pflag.NewFlagSet("", pflag.ContinueOnError)
		single.AddFlag(f)
		entries = append(entries, formatFlags(single))
	}
	return entries
}

// jobNotes matches the paragraphs that all commands which start a job share.
var jobNotes = regexp.MustCompile(`(The command prints a plan and|The exit code is 3 if the job cannot)(.+\n)+\n`)

// subcommandList matches the parts of a help text that repeat the index of commands.
var subcommandList = regexp.MustCompile(`\nCommands:\n(  .*\n)+|\nRun '.* COMMAND --help'.*\n`)

// formatCommand returns the help of cmd, with a link in place of the flags that are listed elsewhere.
func formatCommand(t *testing.T, cmd *cobra.Command, shared []string) string {
	var out bytes.Buffer
	cmd.SetOut(&out)
	if err := cmd.Help(); err != nil {
		t.Fatal(err)
	}
	help, link := out.String(), ""
	for _, entry := range describeConnectionFlags(cmd) {
		if slices.Contains(shared, entry) {
			help = strings.Replace(help, entry, "", 1)
			link = "\nAlso accepts the [connection flags](#connection-flags).\n"
		}
	}
	if jobNotes.MatchString(help) {
		help = jobNotes.ReplaceAllString(help, "")
		link += "Prints a [plan](../CLUSTER.md#preview-a-change-dry-run), and starts a job after confirmation.\n"
	}
	if name := map[string]string{"unkai serve": "node", "unkai gateway": "gateway"}[cmd.CommandPath()]; name != "" {
		help, _, _ = strings.Cut(help, "\nFlags:\n")
		link = "\n[Configuration](CONFIGURATION.md#" + name + "-settings) lists the flags.\n"
	}
	help = strings.TrimSuffix(subcommandList.ReplaceAllString(help, ""), "\nFlags:\n")
	return fmt.Sprintf("\n## %s\n\n```text\n%s```\n%s", cmd.CommandPath(), help, link)
}

// generateCommands returns an index of all commands, their shared flags, and the help of each.
func generateCommands(t *testing.T) string {
	root := newRootCommand(&command.App{})
	status, _, err := root.Find([]string{"status"})
	if err != nil {
		t.Fatal(err)
	}
	shared := describeConnectionFlags(status)
	sections := "\n## Connection flags\n\nEvery command that connects to a cluster accepts these flags. Its section repeats one only if the\n" +
		"description differs.\n\n```text\n" + strings.Join(shared, "") + "```\n"
	var index string
	var describe func(cmd *cobra.Command)
	describe = func(cmd *cobra.Command) {
		name := cmd.CommandPath()
		index += formatRow(fmt.Sprintf("[`%s`](#%s)", name, strings.ReplaceAll(name, " ", "-")), formatText(cmd.Short))
		sections += formatCommand(t, cmd, shared)
		var previews []string // Their help repeats that of the previewed commands
		for _, sub := range cmd.Commands() {
			if name == "unkai plan" {
				previews = append(previews, fmt.Sprintf("[`%s`](#unkai-%[1]s)", sub.Name()))
			} else if sub.IsAvailableCommand() {
				describe(sub)
			}
		}
		if len(previews) > 0 {
			sections += "\nCOMMAND is one of " + strings.Join(previews, ", ") + ", with the same arguments.\n"
		}
	}
	commands := root.Commands()
	for _, group := range rootGroups {
		index += formatHeader(group.title, "Command", "Description")
		for _, name := range group.names {
			if i := slices.IndexFunc(commands, func(c *cobra.Command) bool { return c.Name() == name }); i >= 0 {
				describe(commands[i])
				commands = slices.Delete(slices.Clone(commands), i, i+1)
			}
		}
	}
	for _, cmd := range commands {
		if cmd.IsAvailableCommand() {
			t.Errorf("%s is not in rootGroups", cmd.CommandPath())
		}
	}
	return index + sections
}

func generateSettings(*testing.T) string {
	o := &command.App{}
	node := formatSettings("Node settings", findCommand(o, "serve"))
	var gateway string
	var shared []string
	for row := range strings.Lines(formatSettings("Gateway settings", findCommand(o, "gateway"))) {
		if strings.HasPrefix(row, "| `") && strings.Contains(node, row) {
			shared = append(shared, strings.Fields(row)[1])
		} else {
			gateway += row
		}
	}
	return node + gateway + "\nThese settings are the same as for a node: " + strings.Join(shared, ", ") + ".\n"
}

func formatSettings(title string, cmd *cobra.Command) string {
	table := formatHeader(title, "Flag", "Environment variable", "TOML key", "Default", "Meaning")
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		variable, key, meaning := command.EnvName(f.Name), f.Name, formatText(f.Usage)
		switch {
		case key == command.ConfigFlag:
			key = ""
		case !slices.Contains(command.SettingNames(cmd.Flags()), key):
			variable, key = "", ""
		}
		if values := listEnumValues(f); values != nil {
			meaning += ". Values: " + formatCode(values...)
		}
		if _, isList := f.Value.(pflag.SliceValue); isList {
			meaning += ". Takes a list"
		}
		table += formatRow(formatCode("--"+f.Name), formatCode(variable), formatCode(key),
			formatCode(strings.Trim(f.DefValue, "[]")), meaning)
	})
	return table
}

// fullStatus returns the status of a node that exports every metric. The statistics are those of a real node.
func fullStatus(t *testing.T) api.Status {
	n := startMemoryNode(t, func(*node.Config) {})
	defer stopMemoryNode(t, n)
	return api.Status{
		Ready: true, Stats: n.Status().Stats, Clock: &api.ClockStatus{}, FaultTolerance: &api.FaultTolerance{},
		Clients: &api.ClientsStatus{RedisRefusals: []api.Refusal{{}}},
		Repair:  &api.RepairStatus{PurgeBacklog: []api.PurgeBacklog{{}}},
		Links:   []api.Link{{}}, ZoneTraffic: []api.ZoneTraffic{{}}, Namespaces: []api.Namespace{{Prefix: "cart:"}},
		TLS: &api.TLSStatus{}, LastBackupAt: 1,
		Findings:     []api.Finding{{CausedBy: "node_down"}},
		IsInMinority: true,
		NodeHealth:   api.NodeHealth{Slow: []api.SlowNode{{}}, Impaired: []api.Impairment{{}}},
	}
}

func generateMetrics(t *testing.T) string {
	status := fullStatus(t)
	ofNode := scrapeMetrics(t, status)
	status.Gateway, status.Stats = true, nil
	frontendtest.New(frontend.Config{Now: func() int64 { return 0 }}).Report(&status.Stats)
	router.Stats{}.Report(&status.Stats)
	ofGateway := scrapeMetrics(t, status)
	all := maps.Clone(ofGateway)
	maps.Copy(all, ofNode)
	table := formatHeader("All metrics", "Name", "Type", "Labels", "Exported by", "Description")
	for _, name := range slices.Sorted(maps.Keys(all)) {
		by := "both"
		if ofGateway[name] == nil {
			by = "node"
		} else if ofNode[name] == nil {
			by = "gateway"
		}
		m := all[name]
		table += formatRow(formatCode(name), m.kind, formatCode(m.labels...), by, formatText(m.help))
	}
	return table
}

type metricFamily struct {
	kind, help string
	labels     []string
}

// scrapeMetrics returns the unkai_ metrics, by name, of a process that is in the given state.
func scrapeMetrics(t *testing.T, state api.Status) map[string]*metricFamily {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := admin.New(admin.Config{Status: func() api.Status { return state }, Log: slog.New(slog.DiscardHandler)})
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	defer func() {
		if err := errors.Join(s.Shutdown(t.Context()), <-served); err != nil {
			t.Error(err)
		}
	}()
	response, err := http.Get("http://" + l.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		t.Fatal(err)
	}
	family := regexp.MustCompile(`# HELP (unkai_\S+) (.*)\n# TYPE \S+ (.*)\n(.*)`)
	label := regexp.MustCompile(`(\w+)="`)
	families := map[string]*metricFamily{}
	for _, match := range family.FindAllStringSubmatch(string(body), -1) {
		m := &metricFamily{help: match[2], kind: match[3]}
		for _, l := range label.FindAllStringSubmatch(match[4], -1) {
			if l[1] != "le" { // Every histogram has this label
				m.labels = append(m.labels, l[1])
			}
		}
		families[match[1]] = m
	}
	if len(families) == 0 {
		t.Fatalf("no metrics in the response: %s", body)
	}
	return families
}
