package admin

import (
	"net/http"
	_ "net/http/pprof"
)

func init() { Profiles = http.DefaultServeMux }
