package cli

import (
	"net/http"
	_ "net/http/pprof" // Registers the profile handlers on http.DefaultServeMux

	"unkai/internal/server/admin"
)

// Importing net/http/pprof changes http.DefaultServeMux. Only the binary does so, and passes the handlers
// to the admin server. A program that embeds a node does not import this package.
func init() { admin.Profiles = http.DefaultServeMux }
