package testenv

import (
	"net/http/httputil"
	"net/url"
)

// NewTransparentProxy returns a proxy for an HTTP port. It adds no X-Forwarded-For, with which a node would require
// a login.
func NewTransparentProxy(address string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: address})
	}}
}
