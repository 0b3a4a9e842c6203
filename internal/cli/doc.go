// Package cli assembles the commands of the unkai binary into one tree. It also has what applies to the whole tree:
// the help, shell completion and the checks of a command line.
//
// Package command has what all commands share. The commands are in packages that do not import each other:
//   - Package servercmd sets up and runs nodes and gateways.
//   - Package clustercmd inspects and administers a cluster.
//   - Package keycmd reads, writes and lists keys.
//   - Package bulkcmd backs up, restores, imports and exports keys.
//   - Package workloadcmd runs benchmarks and consistency checks.
//
// The tests that run whole commands are in this package, because they combine commands of several packages.
package cli
