package top

import (
	"fmt"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// minKeyWidth is the width below which the replicas are truncated instead of the key.
const minKeyWidth = 20

// formatHotKeys formats the hot keys within width columns, or returns nil if there are none. Hot keys are
// the most requested ones. The main page shows their rates and conflicts. The page of keys adds their replicas.
func formatHotKeys(hot *api.HotKeys, names render.Names, showReplicas bool, width int) []string {
	if hot == nil || len(hot.Keys) == 0 {
		return nil
	}
	rows := [][4]string{{"HOT KEY", "OPS/S", "CONFLICTS/S", "REPLICAS"}}
	keyWidth, replicasWidth := 0, 0
	for _, k := range hot.Keys {
		replicas := strings.Join(names.LookupAll(k.Replicas), " ")
		name := render.ReportedKey(k.Key, k.KeyBase64, k.Hidden)
		row := [4]string{name, formatRate(k.Rate), formatRate(k.ConflictRate), replicas}
		rows = append(rows, row)
		keyWidth = max(keyWidth, render.Width(row[0]))
		replicasWidth = max(replicasWidth, render.Width(row[3]))
	}
	available := width - len("  OPS/S  CONFLICTS/S")
	if showReplicas {
		available = max(minKeyWidth, available-2-replicasWidth)
	}
	keyWidth = max(len(rows[0][0]), min(keyWidth, available, 40))
	var lines []string
	for _, row := range rows {
		key := render.Truncate(row[0], keyWidth)
		line := key + strings.Repeat(" ", keyWidth-render.Width(key)) + fmt.Sprintf("  %5s  %11s", row[1], row[2])
		if showReplicas {
			line = render.Truncate(line+"  "+row[3], width)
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
