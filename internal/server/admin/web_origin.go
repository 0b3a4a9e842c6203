package admin

import (
	"fmt"
	"net/http"

	"unkai/internal/core/errcode"
)

// Any web page can make its visitor's browser send requests to this server (CSRF). Routes that expose keys or
// secrets reject those requests by the headers that browsers add. The status page is the server's own web
// interface (page.go).

// pageHeader marks the requests of the status page. A link, frame, image or script tag cannot send
// it, and another origin would need a CORS preflight, which the server never approves.
const pageHeader = "Unkai-Page"

// rejectWebPages returns an error if a web page made the request.
func rejectWebPages(r *http.Request) error {
	site := r.Header.Get("Sec-Fetch-Site")
	isFromSite := site != "" && site != "none" // "none" means that the user typed the URL.
	if r.Header.Get("Origin") != "" || isFromSite {
		return httpError{errcode.BrowserRequest, "requests from web pages are not allowed on this route"}
	}
	return nil
}

// checkKeyOrigin is rejectWebPages with one exception: a node's own status page may read keys.
func (s *Server) checkKeyOrigin(r *http.Request) error {
	err := rejectWebPages(r)
	// Another port of the same host is "same-site". A same-origin GET carries no Origin.
	isSameOrigin := r.Header.Get("Sec-Fetch-Site") == "same-origin" && r.Header.Get("Origin") == ""
	hasPage := s.cfg.Cluster != nil // A gateway has no status page.
	fromOwnPage := hasPage && isSameOrigin && r.Header.Get(pageHeader) != ""
	switch {
	case err == nil || !fromOwnPage || r.Method != http.MethodGet:
		return err
	case r.TLS == nil && !isKnownHost(hostName(r.Host), s.hostNames): // DNS rebinding makes a foreign page same-origin.
		return httpError{
			errcode.BrowserRequest,
			fmt.Sprintf("web pages at %q may not read keys; use an IP address, or allow the name with --http-hosts",
				r.Host),
		}
	}
	return nil
}
