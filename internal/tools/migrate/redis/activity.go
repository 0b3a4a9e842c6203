package redis

import (
	"maps"
	"strings"

	"unkai/internal/core/rediscmd"
)

// Activity is a reading of the counters that show whether a server has accepted writes. The counters cover all of
// its databases, and ignore expirations.
type Activity struct {
	changes string // Since the last save, or empty if the server does not report them
	saves   string // Differs after a save, which resets changes

	hasCalls   bool
	writeCalls map[string]int64 // Of the commands that may write
	allCalls   int64            // Decreases after CONFIG RESETSTAT
}

// ReadActivity reads the counters. It also calls Refresh.
func (c *Client) ReadActivity() (Activity, error) {
	if err := c.Refresh(); err != nil {
		return Activity{}, err
	}
	stats, err := c.conn.readInfo("commandstats")
	if isFatal(err) {
		return Activity{}, err
	}
	calls := stats.countCalls()
	a := Activity{
		changes:    c.info["rdb_changes_since_last_save"],
		saves:      c.info["rdb_saves"] + " " + c.info["rdb_last_save_time"],
		hasCalls:   len(calls) > 0,
		writeCalls: calls,
		allCalls:   c.info.number("total_commands_processed"),
	}
	maps.DeleteFunc(calls, func(name string, _ int64) bool { return !mayWrite(name) })
	return a, nil
}

// mayWrite reports whether a command can change keys. Redis counts the commands of scripts and transactions too.
func mayWrite(name string) bool {
	command, _, hasSubcommand := strings.Cut(name, "|")
	if cmd := rediscmd.Lookup([]byte(command)); cmd != nil {
		return strings.HasPrefix(command, "flush") || (cmd.Class == rediscmd.Keyed && cmd.Writes())
	}
	// A command that Unkai lacks counts as a write, unless it is a subcommand, or is for administration or pub/sub.
	feature := rediscmd.FindMissingFeature(name)
	return !hasSubcommand && feature != rediscmd.Administration && feature != rediscmd.PubSub
}

// IsKnown reports whether the server has counters that would show a write.
func (a Activity) IsKnown() bool { return a.changes != "" || a.hasCalls }

// HasWritesSince reports whether the server may have changed a key since an earlier reading.
//
// The count of changes decides, unless it is missing or a save has reset it. The calls of write commands then decide.
// If a server without call counts has saved, a write cannot be ruled out.
func (a Activity) HasWritesSince(earlier Activity) bool {
	hasWriteCalls := a.allCalls < earlier.allCalls || !maps.Equal(a.writeCalls, earlier.writeCalls)
	if a.changes == "" || a.saves != earlier.saves {
		return hasWriteCalls || (!a.hasCalls && a.changes != "")
	}
	return a.changes != earlier.changes
}

// HasUntrackedWritesSince reports whether the server may have run SWAPDB, of which a Tracker learns nothing.
func (a Activity) HasUntrackedWritesSince(earlier Activity) bool {
	return a.allCalls < earlier.allCalls || a.writeCalls["swapdb"] != earlier.writeCalls["swapdb"]
}
