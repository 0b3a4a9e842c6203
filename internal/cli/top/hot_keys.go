package top

import (
	"fmt"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// formatHotKeys formats the hot keys within width columns, or returns nil if there are none. Hot keys are
// the most requested ones. The main page shows their rates. The page of keys adds their replicas.
func formatHotKeys(hot *api.HotKeys, names render.Names, showReplicas bool, width int) []string {
	if hot == nil || len(hot.Keys) == 0 {
		return nil
	}
	rows := [][3]string{{"HOT KEY", "OPS/S", "REPLICAS"}}
	keyWidth, replicasWidth := 0, 0
	for _, k := range hot.Keys {
		row := [3]string{humanize.Printable(k.Key), formatRate(k.Rate), strings.Join(names.LookupAll(k.Replicas), " ")}
		if k.Hidden {
			row[0] = render.HiddenKey
		}
		rows = append(rows, row)
		keyWidth = max(keyWidth, render.Width(row[0]))
		replicasWidth = max(replicasWidth, render.Width(row[2]))
	}
	available := width - len("  OPS/S")
	if showReplicas {
		available = max(20, available-2-replicasWidth)
	}
	keyWidth = max(len(rows[0][0]), min(keyWidth, available, 40))
	var lines []string
	for _, row := range rows {
		key := render.Truncate(row[0], keyWidth)
		line := key + strings.Repeat(" ", keyWidth-render.Width(key)) + fmt.Sprintf("  %5s", row[1])
		if showReplicas {
			line = render.Truncate(line+"  "+row[2], width)
		}
		lines = append(lines, line)
	}
	return lines
}

func formatHotKeysPage(s *Sample, names render.Names, width int) string {
	hot := s.hot
	lines := formatHotKeys(hot, names, true /* showReplicas */, width)
	switch {
	case hot == nil:
		return fmt.Sprintf("the hot keys are unknown: %v\n", s.hotErr)
	case lines == nil:
		return "no hot keys\n"
	case len(hot.Unresponsive) > 0:
		lines = append(lines, "", "no response from "+humanize.ShortList(names.LookupAll(hot.Unresponsive)))
	}
	return strings.Join(lines, "\n") + "\n"
}
