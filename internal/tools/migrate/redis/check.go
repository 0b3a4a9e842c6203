package redis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file checks compatibility before an import. The source is the Redis server that Unkai would replace.
// The check only reads from it.

const (
	// samplePages limits the sample to about 10,000 keys of each database. A page is one reply to SCAN. The check
	// reads every sampled value.
	samplePages = 10
	// slowValueLen is the size from which a change to a hash or collection is much slower than in Redis.
	slowValueLen = 128 << 10
)

// Assessment describes what would prevent the clients of a server from using Unkai. Its JSON is stable.
type Assessment struct {
	// Compatible means that Commands, SkippedKeys, Obstacles and Unverified are empty.
	Compatible bool   `json:"compatible"`
	Run        string `json:"source_run"`
	// Obstacles would make a Tracker or a cutover fail.
	Obstacles []string `json:"obstacles"`
	// Unverified is what clients do that Unkai may refuse, depending on details that the source does not report.
	Unverified []string     `json:"unverified"`
	Keys       int64        `json:"keys"`
	Sampled    int64        `json:"sampled"`
	Commands   []CommandUse `json:"refused_commands"`
	// ToolCommands would be refused too, but usually come from monitoring tools and operators.
	ToolCommands []CommandUse       `json:"refused_tool_commands"`
	SkippedKeys  map[string]int64   `json:"refused_keys"` // Of the sample, by type
	Examples     []string           `json:"examples"`
	Types        map[string]TypeUse `json:"types"`
	Flags        []NeededFlag       `json:"flags"`
	Warnings     []string           `json:"warnings"`
	Unseen       []string           `json:"not_checked"`
}

// CommandUse is an unsupported command that the source has served.
type CommandUse struct {
	Name    string `json:"name"`
	Calls   int64  `json:"calls"`
	Feature string `json:"feature,omitempty"`
}

// TypeUse describes the sampled keys of a supported type.
type TypeUse struct {
	Keys     int64 `json:"keys"`
	MaxBytes int64 `json:"max_bytes"`
}

// NeededFlag is a flag for the nodes and gateways.
type NeededFlag struct {
	Flag   string `json:"flag"`
	Reason string `json:"reason"`
}

// Assess reads the source's command statistics and a sample of its keys. Call it instead of Read.
func (r *Reader) Assess(ctx context.Context, defaultMaxValue, defaultMaxConns int) (*Assessment, error) {
	a := &Assessment{
		Run:          r.Run(),
		Obstacles:    append([]string{}, r.Caveats()...),
		Unverified:   []string{},
		Keys:         r.total,
		Commands:     []CommandUse{},
		ToolCommands: []CommandUse{},
		Examples:     []string{},
		Types:        map[string]TypeUse{},
		Flags:        []NeededFlag{},
		Warnings:     []string{},
	}
	info, err := r.conn.readInfo("all")
	if err != nil {
		return nil, err
	}
	if tracker, err := r.Track(ctx); err != nil {
		a.Obstacles = append(a.Obstacles, err.Error())
	} else {
		tracker.Close()
	}
	mayUseSeveralKeys := a.checkCommands(info.countCalls())
	if err := a.checkSentinel(r.conn); err != nil {
		return nil, err
	}
	a.checkServer(info)
	a.checkClients(info, defaultMaxConns)
	var tags tagSample
	if err := a.sampleKeys(r, defaultMaxValue, &tags); err != nil {
		return nil, err
	}
	if mayUseSeveralKeys {
		a.Warnings = append(a.Warnings, tags.listAdvice(defaultMaxValue)...)
	}
	a.Compatible = len(a.Commands)+len(a.SkippedKeys)+len(a.Obstacles)+len(a.Unverified) == 0
	return a, nil
}

// countCalls returns the calls of each command, by a name such as "get" or "client|list". It omits those of
// Trackers.
func (info serverInfo) countCalls() map[string]int64 {
	calls := map[string]int64{}
	for field, text := range info {
		name, isCommand := strings.CutPrefix(strings.ToLower(field), "cmdstat_")
		if n, err := strconv.ParseInt(parseFields(text, ",", "=")["calls"], 10, 64); isCommand && err == nil {
			calls[name] = n
		}
	}
	// Each Tracker sends trackerSignature, CLIENT TRACKING and SUBSCRIBE once. No application needs the first.
	trackers := calls[trackerSignature]
	for _, name := range []string{trackerSignature, "client|tracking", "subscribe"} {
		calls[name] -= trackers
	}
	maps.DeleteFunc(calls, func(_ string, n int64) bool { return n <= 0 })
	return calls
}

// checkCommands sorts the commands that the source has served by what Unkai would do with them.
// It reports whether any of the commands can need several keys to change atomically.
//
// It skips feature tests ([rediscmd.IsFeatureTest]). A command with Keys.Step > 0 takes several keys. Unless
// it has Merge or Handle, Unkai cannot split it by key. IsAtomic marks a command whose callers expect its keys to
// change together, so splitting it outside a cache namespace requires --redis-non-atomic.
func (a *Assessment) checkCommands(calls map[string]int64) (mayUseSeveralKeys bool) {
	var nonAtomic, oneKeyOnly []string
	for _, name := range slices.Sorted(maps.Keys(calls)) {
		use := CommandUse{
			Name:    strings.ToUpper(strings.ReplaceAll(name, "|", " ")),
			Calls:   calls[name],
			Feature: rediscmd.FindMissingFeature(name),
		}
		command, subcommand, hasSubcommand := strings.Cut(name, "|")
		switch cmd := rediscmd.Lookup([]byte(command)); {
		case rediscmd.IsFeatureTest(name), name == "client|no-touch": // A Client sends the latter
		case use.Feature == rediscmd.Administration, command == "pubsub": // checkSentinel sends PUBSUB
			a.ToolCommands = append(a.ToolCommands, use)
		case cmd == nil, hasSubcommand && !cmd.AcceptsSubcommand([]byte(subcommand)):
			a.Commands = append(a.Commands, use)
		case cmd.Class == rediscmd.Script, name == "watch", cmd.Keys.Step > 0 && cmd.Merge == nil && cmd.Handle == nil:
			oneKeyOnly = append(oneKeyOnly, use.Name)
		case cmd.IsAtomic, name == "multi":
			nonAtomic = append(nonAtomic, use.Name)
		}
	}
	if len(nonAtomic) > 0 {
		a.Flags = append(a.Flags, NeededFlag{
			"--redis-non-atomic",
			"for " + strings.Join(nonAtomic, ", ") + " with several keys, unless all those keys are in cache namespaces",
		})
	}
	if len(oneKeyOnly) > 0 {
		a.Unverified = append(a.Unverified, "clients use "+strings.Join(oneKeyOnly, ", ")+
			", and Redis does not report with how many keys. Unkai refuses more than one, unless the keys share a "+
			"{tag} and you run 'unkai namespace set PREFIX --hash-tags'. Most locks and rate limiters use one key. "+
			"Job queues, such as Laravel's, use several and do not work.")
	}
	if len(calls) == 0 {
		a.Unverified = append(a.Unverified, "any command, because the source does not report INFO commandstats")
	}
	a.Unseen = append(a.Unseen,
		"the options of commands",
		"commands sent to other servers, or before the last restart or CONFIG RESETSTAT")
	return len(nonAtomic)+len(oneKeyOnly) > 0
}

// checkSentinel recognizes a source that Sentinel monitors. If Sentinel's channel is the only one, the calls
// of PUBLISH and SUBSCRIBE are its own.
func (a *Assessment) checkSentinel(c *conn) error {
	isSentinelCommand := func(use CommandUse) bool { return use.Name == "PUBLISH" || use.Name == "SUBSCRIBE" }
	if !slices.ContainsFunc(a.Commands, isSentinelCommand) {
		return nil
	}
	channels, err := c.do("PUBSUB", "CHANNELS")
	if _, isRejected := errors.AsType[ServerError](err); isRejected {
		a.Unseen = append(a.Unseen, "whether only Sentinel uses pub/sub, because the source rejects PUBSUB CHANNELS")
		return nil
	}
	isSentinelChannel := func(v resp.Value) bool { return string(v.Bytes) == "__sentinel__:hello" }
	if err != nil || !slices.ContainsFunc(channels.Elems, isSentinelChannel) {
		return err
	}
	a.Flags = append(a.Flags, NeededFlag{
		"--sentinel :26379",
		"on the nodes, because Sentinel monitors the source; set --sentinel-name to its master name",
	})
	if len(channels.Elems) == 1 {
		a.Commands = slices.DeleteFunc(a.Commands, isSentinelCommand)
		a.Unseen = append(a.Unseen,
			"pub/sub on channels that have no subscriber now, because Sentinel sends the same commands")
	}
	return nil
}

// checkClients allows for twice the current clients, because old and new pools overlap during a deployment.
func (a *Assessment) checkClients(info serverInfo, defaultMaxConns int) {
	if clients, err := strconv.Atoi(info["connected_clients"]); err == nil && 2*clients > defaultMaxConns {
		roundedUp := (2*clients + 999) / 1000 * 1000
		a.Flags = append(a.Flags, NeededFlag{
			fmt.Sprintf("--max-connections %d", roundedUp),
			fmt.Sprintf("the source has %d clients now, and a node or gateway accepts %d by default",
				clients, defaultMaxConns),
		})
	}
}

func (a *Assessment) checkServer(info serverInfo) {
	limit, policy := info["maxmemory"], info["maxmemory_policy"]
	if limit != "" && limit != "0" && policy != "noeviction" {
		a.Warnings = append(a.Warnings,
			"the source evicts keys, but Unkai does so only in a cache namespace; see docs/FLUSHING.md")
	}
	if info["cluster_enabled"] == "1" {
		a.Warnings = append(a.Warnings,
			"Unkai lacks the Redis Cluster protocol; configure the clients for a standalone server")
	}
	if info["role"] == "slave" {
		a.Warnings = append(a.Warnings, "the source is a replica, so it has not seen most commands; check the primary")
	}
}

// sampleKeys reads the first keys of each database, and records their types and sizes.
func (a *Assessment) sampleKeys(r *Reader, defaultMaxValue int, tags *tagSample) error {
	var oversized, slow, maxLen, longNames int
	var largest []byte
	r.maxPages = samplePages
	for {
		key, err := r.readKey()
		if err == io.EOF { //nolint:errorlint // A wrapped EOF is a broken connection.
			break
		} else if err != nil {
			return err
		}
		record := key.Record
		if record != nil && len(record.Value) > kv.MaxValueLen {
			key.Err = errTooLarge
		}
		if key.Err != nil {
			r.Report.AddSkipped(&key)
		}
		if key.Err != nil || record == nil {
			continue
		}
		if len(rediskey.Prefix(key.Database))+len(key.Name) > kv.MaxKeyLen {
			longNames++
		}
		kind, size := key.Kind, len(record.Value)
		tags.addKey(record.Key, size)
		a.Types[kind] = TypeUse{Keys: a.Types[kind].Keys + 1, MaxBytes: max(a.Types[kind].MaxBytes, int64(size))}
		if size > maxLen {
			maxLen, largest = size, record.Key
		}
		if size > defaultMaxValue {
			oversized++
		}
		if size > slowValueLen && !rediskey.IsString(record.Flags) {
			slow++
		}
	}
	a.Sampled = min(r.done, a.Keys)
	a.SkippedKeys = r.Report.Skipped
	a.Examples = append(a.Examples, r.Report.Examples...)
	if oversized > 0 {
		a.Flags = append(a.Flags, NeededFlag{
			fmt.Sprintf("--max-value %dMiB", (maxLen-1)>>20+1),
			fmt.Sprintf("the default is too small for %d of the sampled keys; the largest is %.100q",
				oversized, largest),
		})
	}
	if longNames > 0 {
		a.Warnings = append(a.Warnings, fmt.Sprintf(
			"%d of the sampled keys have names over %d bytes, which Unkai stores shortened; clients can use the full "+
				"names, but listings and exports cannot return them", longNames, kv.MaxKeyLen))
	}
	if slow > 0 {
		a.Warnings = append(a.Warnings, fmt.Sprintf(
			"each change rewrites a whole hash or collection, which is slow for %d of the sampled keys (over %d KiB)",
			slow, slowValueLen>>10))
	}
	if unseen := a.Keys - a.Sampled + r.Report.Unselected; unseen > 0 {
		a.Unseen = append(a.Unseen, fmt.Sprintf("the types and sizes of the keys outside the sample (%d)", unseen))
	}
	return nil
}
