package cli

import (
	"fmt"
	"strings"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
)

// checkHashes returns an error if a restore could not recreate some users. Nodes of release 0.2.0 and
// earlier do not export password hashes, so a backup from them lists users without one.
// One upgraded node is enough, because ReadClusterSettings tries the nodes until one exports all hashes.
func checkHashes(s *backup.Settings) error {
	names := s.UsersWithoutHash()
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("the backup is incomplete: it lacks the password hashes of these users: %s\n"+
		"nodes of older releases do not export hashes: upgrade one node and repeat the backup",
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
