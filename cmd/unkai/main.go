// Command unkai runs and administers Unkai, a replicated key-value store.
package main

import (
	"os"

	"unkai/internal/cli"
)

func main() { os.Exit(cli.Main(os.Args[1:])) }
