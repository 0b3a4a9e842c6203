package redis

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// serverInfo holds the fields of the reply to INFO. A Client gets it from the source, the Redis that it
// copies. The fields show which databases have keys, and whether a copy can be complete.
type serverInfo map[string]string

// database describes a database that has keys.
type database struct {
	number        int
	keys          int64
	keysWithTTL   int64
	fieldTTLCount int64 // Hashes in which a field has its own TTL
}

func parseFields(text, separator, assignment string) serverInfo {
	fields := serverInfo{}
	for field := range strings.SplitSeq(text, separator) {
		name, value, _ := strings.Cut(strings.TrimSpace(field), assignment)
		fields[name] = value
	}
	return fields
}

// number returns 0 for a missing field.
func (info serverInfo) number(name string) int64 {
	n, _ := strconv.ParseInt(info[name], 10, 64)
	return n
}

// checkReadable rejects a server that would wrongly appear to have few keys or none.
func (info serverInfo) checkReadable() error {
	_, hasKeyspace := info["# Keyspace"]
	switch {
	case info["unkai_version"] != "":
		return errors.New("the source is Unkai: copy it with unkai backup and unkai restore")
	case info["sentinel_masters"] != "":
		return errors.New("the source is a Sentinel: pass the address of the primary")
	case info["loading"] == "1":
		return errors.New("the source is still loading its data: try again later")
	case !hasKeyspace:
		return errors.New(
			"the source does not list its databases in INFO: if it is a proxy, pass the address of a server")
	}
	return nil
}

func (info serverInfo) listDatabases() (databases []database) {
	for name, description := range info {
		digits, found := strings.CutPrefix(name, "db")
		number, err := strconv.Atoi(digits)
		if !found || err != nil {
			continue
		}
		fields := parseFields(description, ",", "=")
		databases = append(databases, database{
			number:        number,
			keys:          fields.number("keys"),
			keysWithTTL:   fields.number("expires"),
			fieldTTLCount: fields.number("subexpiry") + fields.number("keys_with_volatile_items"), // Redis and Valkey
		})
	}
	slices.SortFunc(databases, func(a, b database) int { return a.number - b.number })
	return databases
}

// listCaveats returns the reasons why a copy of all keys in the databases is still incomplete.
func (info serverInfo) listCaveats(databases []database) (caveats []string) {
	if info["cluster_enabled"] == "1" {
		caveats = append(caveats,
			"the source is one node of a Redis Cluster and has only the keys of its own slots: import every primary")
	}
	if info["master_link_status"] == "down" {
		caveats = append(caveats, "the source is a replica without a link to its primary, so keys may be missing or outdated: import the primary")
	}
	for address, silence := range info.listReplicas() {
		if silence > maxReplicaSilence {
			caveats = append(caveats, fmt.Sprintf("the source's replica %s does not respond, "+
				"so a failover may have made it the primary: check the replication", address))
		}
	}
	for _, db := range databases {
		if db.fieldTTLCount > 0 {
			caveats = append(caveats, fmt.Sprintf(
				"TTLs of single fields are not copied; this affects %d of the hashes in database %d",
				db.fieldTTLCount, db.number))
		}
	}
	return caveats
}
