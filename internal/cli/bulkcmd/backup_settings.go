package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/connect/adminclient"
	"unkai/internal/tools/restore"
)

func readSettings(ctx context.Context, client adminclient.Client, from *backup.Source) (*backup.Settings, error) {
	s, err := restore.ReadClusterSettings(ctx, client, from.Nodes)
	if err != nil {
		return nil, fmt.Errorf("read the cluster's settings: %w", err)
	}
	return s, nil
}

// rereadSettings reads the settings again, after the keys. If no majority of the managers confirms them, it prefers
// those from the start of the run (first), which may have been confirmed, and marks them MayBeOutdated. It keeps the
// new ones if a change of --hash-tags has moved keys since (HasSameLayout).
func rereadSettings(
	ctx context.Context, client adminclient.Client, from *backup.Source, first *backup.Settings,
) (*backup.Settings, error) {
	s, err := readSettings(ctx, client, from)
	if err == nil && s.MayBeOutdated && s.HasSameLayout(first) {
		*s = *first
		s.MayBeOutdated = true
	}
	return s, err
}

// checkSettings returns an error unless a restore would recreate the settings that the cluster had.
func checkSettings(s *backup.Settings) error {
	if !s.MayBeOutdated {
		return checkHashes(s)
	}
	return errors.Join(checkHashes(s), errors.New(
		"the backup is incomplete: its settings may be outdated, because the nodes were stalled or had no majority\n"+
			"check 'unkai status', and repeat the backup"))
}

// checkHashes returns an error if a restore could not recreate some users.
func checkHashes(s *backup.Settings) error {
	names := s.UsersWithoutHash()
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("the backup is incomplete: it lacks the password hashes of these users: %s\nrepeat the backup",
		humanize.Printable(strings.Join(names, ", ")))
}

// formatClusterSettings returns a line that summarizes the settings in a backup.
func formatClusterSettings(s *backup.Settings) string {
	indexes, auth := fmt.Sprint(len(s.Indexes), " indexes"), "authentication not required"
	if len(s.Indexes) == 1 {
		indexes = "1 index"
	}
	if s.AuthRequired {
		auth = "authentication required"
	}
	return fmt.Sprintf("settings: %s, %s, %s, %s\n",
		humanize.Plural(len(s.Namespaces), "namespace"), indexes, humanize.Plural(len(s.Users), "user"), auth)
}
