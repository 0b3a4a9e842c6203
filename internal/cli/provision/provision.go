// Package provision writes the directory of 'unkai init': a certificate authority (CA), a folder for
// each host, the operator's connection file and Prometheus's configuration.
//
// A [run] computes all files in memory, writes them under temporary names, and only then renames them (files.go). The
// [authority] signs the hosts' certificates, and templates.go has the text of the configuration files.
//
// # Invariants
//
//   - The CA, the private keys and the logins are created once, and never replaced.
//   - An edit of a generated file is never lost. The state file records the last generated text, so a
//     run can apply only its own changes.
//   - A new host gets the edits that all other hosts of its role have (settings.go).
//   - A gateway's certificate shares no DNS name with a node's, except for localhost. Nodes would
//     otherwise accept it as a node.
package provision

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"unkai/internal/core/access"
	"unkai/internal/security/auth"
)

// The files at the top of the directory.
const (
	// OperatorFile is the connection file for unkai commands.
	OperatorFile = "operator.toml"

	stateFile      = "init.json"
	caCertFile     = "ca.crt"
	caKeyFile      = "ca.key"
	adminLogin     = "admin.login"
	backupLogin    = "backup.login"
	prometheusPath = "prometheus"
)

// Request describes one run. The hosts are added to those of earlier runs.
type Request struct {
	Dir             string
	Nodes, Gateways []string
	Remove          []string
	// FlushPrefix, if not nil, replaces the flush-prefix setting of all hosts.
	FlushPrefix *string
	// RedisNonAtomic, if not nil, replaces that setting of all hosts. DefaultUser does the same for the gateways.
	RedisNonAtomic *bool
	DefaultUser    *string
	// Alerts is Prometheus's rule file.
	Alerts string
	// ReadPassword returns the password in a login file.
	ReadPassword func(path string) (string, error)
	Now          time.Time
}

// Result describes what a run did. Paths are relative to the directory.
type Result struct {
	Nodes     []string  `json:"nodes"`
	Gateways  []string  `json:"gateways"`
	CreatedCA bool      `json:"created_ca"`
	Expires   time.Time `json:"certificates_expire"`
	Created   []string  `json:"created,omitempty"`
	Updated   []string  `json:"updated,omitempty"`
	// Edited lists the files whose edits were kept.
	Edited []string `json:"edited,omitempty"`
	// Inherited lists the settings that new hosts have taken from the others.
	Inherited []string `json:"inherited,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

// InvalidError reports that a Request is invalid.
type InvalidError struct{ error }

func invalidf(format string, args ...any) error { return InvalidError{fmt.Errorf(format, args...)} }

// state is the contents of stateFile.
type state struct {
	Nodes       []string `json:"nodes"`
	Gateways    []string `json:"gateways"`
	FlushPrefix string   `json:"flush_prefix,omitempty"`
	// Hashes holds the password hashes of the initial users, by name.
	Hashes map[string]string `json:"password_hashes"`
	// Generated holds the last generated text of each editable file, by path.
	Generated map[string]string `json:"generated"`
}

// run is one call of Run. Its steps only add to writes, so that a failed step leaves the directory unchanged.
type run struct {
	Request
	state state
	// earlier holds the hosts of the last run. edits maps each of them to the operator's changes of its settings file.
	earlier state
	edits   map[string]settings
	ca      *authority
	writes  []pendingFile
	result  Result
}

// Run creates or updates the directory. If it returns an InvalidError, it has changed nothing.
func Run(req Request) (_ *Result, err error) {
	r := &run{Request: req}
	isNew := !exists(req.Dir)
	unlock, err := lockIfExists(req.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	steps := []func() error{
		r.loadState, r.selectHosts, r.loadEdits, r.openAuthority, r.addNodes, r.addGateways,
		r.addSharedFiles, r.addState,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if err := writeFiles(req.Dir, isNew, r.writes); err != nil {
		return nil, err
	}
	r.result.Nodes = r.state.Nodes
	r.result.Gateways = append([]string{}, r.state.Gateways...)
	return &r.result, nil
}

func (r *run) pathOf(name string) string { return filepath.Join(r.Dir, name) }

func (r *run) warnf(format string, args ...any) {
	r.result.Warnings = append(r.result.Warnings, fmt.Sprintf(format, args...))
}

// loadState reads the state file. A missing or empty directory starts a new cluster with a new CA.
func (r *run) loadState() error {
	r.state = state{Hashes: map[string]string{}, Generated: map[string]string{}}
	entries, err := os.ReadDir(r.Dir)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && len(entries) == 0) {
		r.result.CreatedCA = true
		return nil
	}
	text, err := os.ReadFile(r.pathOf(stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return invalidf("%s contains other files and no %s: choose a new or empty directory", r.Dir, stateFile)
	}
	if err != nil {
		return err
	}
	err = json.Unmarshal(text, &r.state)
	if err != nil || r.state.Hashes == nil || r.state.Generated == nil {
		return fmt.Errorf("%s is corrupt: restore it from a copy", r.pathOf(stateFile))
	}
	return nil
}

func (r *run) addState() error {
	text, err := json.MarshalIndent(r.state, "", "  ")
	if err != nil {
		return err
	}
	r.writes = append(r.writes, pendingFile{stateFile, string(text) + "\n", privateMode})
	return nil
}

func (r *run) addNodes() error {
	adminLine, _, err := r.addUser("admin", adminLogin, access.Read|access.Write|access.Operate)
	if err != nil {
		return err
	}
	backupLine, backupPassword, err := r.addUser("backup", backupLogin, access.Backup)
	if err != nil {
		return err
	}
	for _, host := range r.state.Nodes {
		files := []pendingFile{
			{nodeFile, r.formatNodeConfig(host), publicMode},
			{
				"backup.toml", r.formatConnection("The packaged backup job connects with this file.", backupLogin),
				publicMode,
			},
			{"initial-users", initialUsersHeader + adminLine + backupLine, privateMode},
			{caCertFile, r.ca.trusted, publicMode},
		}
		if backupPassword != "" {
			files = append(files, pendingFile{backupLogin, "backup:" + backupPassword + "\n", privateMode})
		}
		if err := r.addGeneratedFiles(host, files...); err != nil {
			return err
		}
		if err := r.addCertificate(filepath.Join(host, "node"), nodeName, host); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) addGateways() error {
	for _, host := range r.state.Gateways {
		err := r.addGeneratedFiles(host,
			pendingFile{gatewayFile, r.formatGatewayConfig(host), publicMode},
			pendingFile{caCertFile, r.ca.trusted, publicMode})
		if err != nil {
			return err
		}
		// Unlike a node's certificate, this one omits the host's name; see the invariants in the package comment.
		if err := r.addCertificate(filepath.Join(host, "gateway"), gatewayName); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) addSharedFiles() error {
	operator := r.formatConnection("Pass this file to unkai commands with --config or UNKAI_CONFIG.", adminLogin)
	if err := r.addGeneratedFiles(".", pendingFile{OperatorFile, operator, publicMode}); err != nil {
		return err
	}
	return r.addGeneratedFiles(prometheusPath,
		pendingFile{"prometheus.yml", r.formatPrometheusConfig(), publicMode},
		pendingFile{"unkai-alerts.yml", r.Alerts, publicMode},
		pendingFile{"unkai-ca.crt", r.ca.trusted, publicMode})
}

// addUser creates a user's login on the first run, and returns the user's line for initial-users. The
// password is empty if the operator has removed the login file.
func (r *run) addUser(name, file string, permissions access.Permission) (line, password string, err error) {
	hash := r.state.Hashes[name]
	if r.result.CreatedCA {
		password = rand.Text()
		r.create(pendingFile{file, name + ":" + password + "\n", privateMode})
	} else {
		password, err = r.ReadPassword(r.pathOf(file))
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r.warnf("%s is missing, and a new password would not match the cluster's: restore the file, or run 'unkai user passwd %s --save %s'",
			file, name, r.pathOf(file))
	case err != nil:
		return "", "", err
	case !auth.MatchesHash(hash, password): // This is the first run, or the login file has a new password
		hash, err = auth.HashPassword(password)
		if err != nil {
			return "", "", fmt.Errorf("%s: %w", r.pathOf(file), err)
		}
	}
	r.state.Hashes[name] = hash
	return auth.FormatUser(name, permissions, hash), password, nil
}

func (r *run) create(f pendingFile) {
	r.writes = append(r.writes, f)
	r.result.Created = append(r.result.Created, f.name)
}

func (r *run) update(f pendingFile) {
	r.writes = append(r.writes, f)
	r.result.Updated = append(r.result.Updated, f.name)
}

// addGeneratedFiles writes files into a folder, and keeps the operator's edits.
func (r *run) addGeneratedFiles(folder string, files ...pendingFile) error {
	for _, f := range files {
		f.name = filepath.Join(folder, f.name)
		base := r.state.Generated[f.name]
		r.state.Generated[f.name] = f.text
		b, err := os.ReadFile(r.pathOf(f.name))
		if errors.Is(err, fs.ErrNotExist) {
			if f.text, err = setLines(f.text, r.inheritSettings(f.name), r.requestedSettings(f.name)); err != nil {
				return err
			}
			r.create(f)
			continue
		}
		if err != nil {
			return err
		}
		current := string(b)
		merged, ok := mergeEdits(base, current, f.text)
		if merged != f.text {
			r.result.Edited = append(r.result.Edited, f.name)
		}
		if !ok {
			r.warnf("%s was not updated, because that would overwrite an edit: merge %s.new into it", f.name, f.name)
			r.create(pendingFile{f.name + ".new", f.text, f.mode})
		}
		if merged, err = setLines(merged, r.requestedSettings(f.name)); err != nil {
			return err
		}
		if merged != current {
			r.update(pendingFile{f.name, merged, f.mode})
		}
	}
	return nil
}

// mergeEdits applies the changes from base to next to current, which is base with an operator's edits.
// It returns current and false if a line that must change was edited.
func mergeEdits(base, current, next string) (string, bool) {
	switch {
	case current == base, current == next:
		return next, true
	case next == base:
		return current, true
	}
	baseLines, nextLines := strings.Split(base, "\n"), strings.Split(next, "\n")
	if len(baseLines) != len(nextLines) {
		return current, false
	}
	merged := "\n" + current + "\n" // With newlines around it, a line matches only as a whole
	for i := range baseLines {
		from, to := "\n"+baseLines[i]+"\n", "\n"+nextLines[i]+"\n"
		if from == to {
			continue
		}
		if !strings.Contains(merged, from) && !strings.Contains(merged, to) {
			return current, false
		}
		merged = strings.Replace(merged, from, to, 1)
	}
	return merged[1 : len(merged)-1], true
}
