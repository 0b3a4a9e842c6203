package admin

import (
	"crypto/sha256"
	_ "embed" // For the files in page/
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"

	"unkai/internal/core/access"
)

// The sources of the status page.
var (
	//go:embed page/index.html
	pageMarkup string
	//go:embed page/style.css
	pageStyle string
	//go:embed page/dom.js
	domScript string
	//go:embed page/requests.js
	requestsScript string
	//go:embed page/summary.js
	summaryScript string
	//go:embed page/overview.js
	overviewScript string
	//go:embed page/headline.js
	headlineScript string
	//go:embed page/tables.js
	tablesScript string
	//go:embed page/keys.js
	keysScript string
	//go:embed page/main.js
	mainScript string
)

// pageHTML is the status page. It contains no data: it fetches JSON with the viewer's credentials.
// The style and script are inlined, so the policy does not have to allow any URL as a script.
var pageHTML = strings.NewReplacer(
	"<style>", "<style>\n"+pageStyle,
	"<script>", "<script>\n"+strings.Join([]string{
		domScript, requestsScript, summaryScript, overviewScript, headlineScript, tablesScript, keysScript, mainScript,
	}, ""),
).Replace(pageMarkup)

// pagePolicy is the Content-Security-Policy of the status page. It allows only the page's own
// script and style, and requests to its origin. Trusted Types prevent text from becoming markup.
var pagePolicy = fmt.Sprintf("default-src 'none'; script-src %s; style-src %s; img-src data:; connect-src 'self'; "+
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
	elementHash(pageHTML, "script"), elementHash(pageHTML, "style"))

// elementHash returns the CSP hash source for the page's only element of the given type.
func elementHash(html, element string) string {
	_, rest, _ := strings.Cut(html, "<"+element+">")
	text, _, _ := strings.Cut(rest, "</"+element+">")
	hash := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(hash[:]) + "'"
}

// describeGrantToPage sends the status page a digest of its user's permissions. The page does not poll keys, so it
// relies on a new digest to learn that it must fetch them again.
func describeGrantToPage(w http.ResponseWriter, r *http.Request, grant *access.Grant) {
	if r.Header.Get(pageHeader) != "" {
		digest := sha256.Sum256(fmt.Append(nil, grant))
		w.Header().Set("Unkai-Page-Permissions", base64.StdEncoding.EncodeToString(digest[:]))
	}
}

// newIndexHandler serves the status page to browsers and the route list to other clients. A gateway
// always serves the list, because it lacks the cluster routes that the page needs.
func (s *Server) newIndexHandler(routes string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept")
		if s.cfg.Cluster == nil || !strings.Contains(r.Header.Get("Accept"), "text/html") {
			s.writeText(w, http.StatusOK, routes)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy", pagePolicy)
		w.Header().Set("Referrer-Policy", "no-referrer")
		s.writeBody(w, []byte(pageHTML))
	}
}
