package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestDeleteQueryIgnoresNoParameter(t *testing.T) {
	for query, isValid := range map[string]bool{
		"prefix=a%FF&dry_run=true&progress=false": true,
		"prefix=a&user=joe":                       false,
		"prefix=a&limit=1":                        false,
		"prefix=a&prefix=ab":                      false,
		"prefix=a&dry_run":                        false,
		"prefix=a;b":                              false,
	} {
		if _, err := parseDeleteQuery(httptest.NewRequest(http.MethodDelete, "/v1/keys?"+query, nil)); (err == nil) != isValid {
			t.Errorf("%s: %v", query, err)
		}
	}
}
