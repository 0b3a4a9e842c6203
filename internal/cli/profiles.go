package cli

import (
	"net/http"
	_ "net/http/pprof" // Registers the profile handlers on http.DefaultServeMux

	"unkai/internal/server/admin"
)

func init() { admin.Profiles = http.DefaultServeMux }
