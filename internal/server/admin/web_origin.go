package admin

import (
	"fmt"
	"net/http"

	"unkai/internal/core/errcode"
)

// pageHeader marks the requests of the status page. A link, frame, image or script tag cannot send
// it, and another origin would need a CORS preflight, which the server never approves.
const pageHeader = "Unkai-Page"

// rejectWebPages returns an error if a web page made the request.
func rejectWebPages(r *http.Request) error {
	site := r.Header.Get("Sec-Fetch-Site")
	if r.Header.Get("Origin") != "" || site != "" && site != "none" { // "none" means that the user typed the URL.
		return httpError{errcode.BrowserRequest, "requests from web pages are not allowed on this route"}
	}
	return nil
}

// checkKeyOrigin is rejectWebPages with one exception: a node's own status page may read keys.
func (s *Server) checkKeyOrigin(r *http.Request) error {
	err := rejectWebPages(r)
	// Another port of the same host is "same-site". A same-origin GET carries no Origin.
	fromOwnPage := s.cfg.Cluster != nil && r.Header.Get(pageHeader) != "" && r.Header.Get("Sec-Fetch-Site") == "same-origin" && r.Header.Get("Origin") == ""
	switch {
	case err == nil || !fromOwnPage || r.Method != http.MethodGet:
		return err
	case r.TLS == nil && !isKnownHost(hostName(r.Host), s.hostNames): // DNS rebinding makes a foreign page same-origin.
		return httpError{errcode.BrowserRequest, fmt.Sprintf("web pages at %q may not read keys; use an IP address, or allow the name with --http-hosts", r.Host)}
	}
	return nil
}
