package provision

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"unkai/internal/base/textfile"
)

// This file keeps the settings the same on every host. A setting that differs can make a request work on one node and
// fail on another. A flag such as --redis-non-atomic edits every host's file as an operator would, and a new host
// inherits the edits that the others share.

// The settings files of the two roles.
const (
	nodeFile    = "node.toml"
	gatewayFile = "gateway.toml"
)

// settings maps the names in a settings file to their values. The value nil stands for a removed line.
type settings map[string]any

// replySettings change the replies to clients, so the first gateway inherits them from the nodes.
var replySettings = []string{"redis-non-atomic", "max-value"}

// listenSettings hold the addresses that a process binds.
var listenSettings = []string{"listen", "peer", "http", "metrics", "redis", "sentinel"}

// describesHost reports whether a setting must be chosen for each host, even if the others agree on it.
func describesHost(name string, value any) bool {
	text, _ := value.(string)
	host, _, err := net.SplitHostPort(text)
	ip := net.ParseIP(host)
	isAnyHost := host == "" || host == "localhost" || ip.IsUnspecified() || ip.IsLoopback()
	isOwnAddress := err == nil && !isAnyHost && slices.Contains(listenSettings, name)
	return isOwnAddress || name == "zone" || name == "prefix" || strings.HasPrefix(name, "advertise-")
}

// loadEdits compares the settings file of each earlier host with the text that was generated for it. Only a run that
// adds a host needs that, so an invalid file does not prevent the renewal of certificates.
func (r *run) loadEdits() error {
	r.edits = map[string]settings{}
	if len(r.Nodes)+len(r.Gateways) == 0 {
		return nil
	}
	for file, hosts := range map[string][]string{nodeFile: r.earlier.Nodes, gatewayFile: r.earlier.Gateways} {
		for _, host := range hosts {
			name := filepath.Join(host, file)
			edits, err := readEdits(r.pathOf(name), r.state.Generated[name])
			switch {
			case errors.Is(err, fs.ErrNotExist):
			case err != nil:
				return fmt.Errorf("read the settings of the other hosts: %s: %w", r.pathOf(name), err)
			default:
				r.edits[host] = edits
			}
		}
	}
	return nil
}

func readEdits(path, generated string) (settings, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, err
	}
	edits, base := settings{}, settings{}
	if err := errors.Join(toml.Unmarshal(text, &edits), toml.Unmarshal([]byte(generated), &base)); err != nil {
		return nil, err
	}
	for name, value := range base {
		if current := edits[name]; reflect.DeepEqual(current, value) {
			delete(edits, name)
		} else {
			edits[name] = current
		}
	}
	return edits, nil
}

// inheritSettings returns the edits for a new file. It warns of those that the other hosts do not share.
func (r *run) inheritSettings(path string) settings {
	var others []string
	appliesToRole := func(string) bool { return true }
	switch file := filepath.Base(path); {
	case file == gatewayFile && len(r.earlier.Gateways) > 0:
		others = r.selectModels(r.earlier.Gateways)
	case file == gatewayFile:
		others = r.selectModels(r.earlier.Nodes)
		appliesToRole = func(name string) bool { return slices.Contains(replySettings, name) }
	case file == nodeFile:
		others = r.selectModels(r.earlier.Nodes)
	}
	inherited := settings{}
	for _, host := range others {
		maps.Copy(inherited, r.edits[host])
	}
	for _, name := range slices.Sorted(maps.Keys(inherited)) {
		_, isRequested := r.requestedSettings(path)[name]
		differs := func(host string) bool {
			value, isEdited := r.edits[host][name]
			return !isEdited || !reflect.DeepEqual(value, inherited[name])
		}
		switch {
		case isRequested || !appliesToRole(name):
			delete(inherited, name)
		case describesHost(name, inherited[name]) || slices.ContainsFunc(others, differs):
			delete(inherited, name)
			r.warnf("other hosts have their own value for %s: choose one in %s", name, path)
		default:
			r.result.Inherited = appendMissing(r.result.Inherited, []string{name})
		}
	}
	return inherited
}

// selectModels returns the hosts from which a new one inherits. A removed host counts only if no other remains.
func (r *run) selectModels(earlier []string) []string {
	known := slices.DeleteFunc(slices.Clone(earlier), func(host string) bool { return r.edits[host] == nil })
	remaining := slices.DeleteFunc(slices.Clone(known), func(host string) bool {
		return !slices.Contains(r.state.Nodes, host) && !slices.Contains(r.state.Gateways, host)
	})
	if len(remaining) == 0 {
		return known
	}
	return remaining
}

// requestedSettings returns the edits that the request makes to a file.
func (r *run) requestedSettings(path string) settings {
	file, edits := filepath.Base(path), settings{}
	if r.RedisNonAtomic != nil && (file == nodeFile || file == gatewayFile) {
		edits["redis-non-atomic"] = *r.RedisNonAtomic
	}
	if r.DefaultUser != nil && file == gatewayFile {
		edits["default-user"] = *r.DefaultUser
	}
	return edits
}

// setLines replaces, removes or appends the line of each setting, and leaves the rest of a file as it is.
func setLines(text string, all ...settings) (string, error) {
	for _, edits := range all {
		for _, name := range slices.Sorted(maps.Keys(edits)) {
			line, err := toml.Marshal(settings{name: edits[name]}) // It is empty for nil
			if err != nil {
				return "", err
			}
			old := regexp.MustCompile(`(?m)^[ \t]*["']?` + regexp.QuoteMeta(name) + `["']?[ \t]*=.*\n?`)
			if old.MatchString(text) {
				text = old.ReplaceAllLiteralString(text, string(line))
			} else {
				text = strings.TrimSuffix(text, "\n") + "\n" + string(line)
			}
		}
	}
	return text, nil
}
