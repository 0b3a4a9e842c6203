package cli

import (
	"fmt"
	"strings"

	"unkai/internal/api"
)

// hiddenKey stands for a key that one may not read.
const hiddenKey = "(hidden: requires read permission)"

// hotLines shows the hottest keys in so many columns, and who holds them if that is asked for;
// nil: there are none.
func hotLines(hot *api.HotKeys, called names, holders bool, width int) []string {
	if hot == nil || len(hot.Keys) == 0 {
		return nil
	}
	rows, keys, nodes := [][3]string{{"HOT KEY", "OPS/S", "REPLICAS"}}, 0, 0
	for _, k := range hot.Keys {
		row := [3]string{printable(k.Key), rate(k.Rate), strings.Join(called.all(k.Replicas), " ")}
		if k.Hidden {
			row[0] = hiddenKey
		}
		rows, keys, nodes = append(rows, row), max(keys, wide(row[0])), max(nodes, wide(row[2]))
	}
	room := width - len("  OPS/S")
	if holders {
		room = max(20, room-2-nodes)
	}
	keys = max(len(rows[0][0]), min(keys, room, 40))
	var lines []string
	for _, row := range rows {
		key := cut(row[0], keys)
		line := key + strings.Repeat(" ", keys-wide(key)) + fmt.Sprintf("  %5s", row[1])
		if holders {
			line = cut(line+"  "+row[2], width)
		}
		lines = append(lines, line)
	}
	return lines
}

// hotPage is all that is known of hot keys.
func hotPage(hot *api.HotKeys, called names, width int) string {
	lines := hotLines(hot, called, true, width)
	switch {
	case hot == nil:
		return "this node runs an earlier release that does not report hot keys\n"
	case lines == nil:
		return "no hot keys\n"
	case len(hot.Unresponsive) > 0:
		lines = append(lines, "", "no response from "+few(called.all(hot.Unresponsive)))
	}
	return strings.Join(lines, "\n") + "\n"
}
