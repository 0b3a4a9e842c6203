package child

import (
	"os"
	"regexp"
	"slices"
)

// clusterVariable matches the settings that tie a node to an existing cluster, or that are meant for commands.
var clusterVariable = regexp.MustCompile(
	`^UNKAI_(CONFIG|JOIN|EXPECT|RESTORED|INITIAL_USERS|PEER_KEY|ADVERTISE_\w+|TLS_\w+)=`)

// DisposableEnvironment returns this process's environment for a node whose data is deleted afterwards. Such a node
// must not join a real cluster, which would move replicas to it.
func DisposableEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), clusterVariable.MatchString)
}
