package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"unkai"
)

// door asks one node over HTTP: there a key shows all its values.
type door struct {
	keys      string
	transport *http.Transport
	client    *http.Client
	sign      func(*http.Request)
}

func newDoor(address string, cfg *Config) *door {
	t := &http.Transport{TLSClientConfig: cfg.TLS} // straight, whatever proxy the environment names
	scheme := "http://"
	if cfg.TLS != nil {
		scheme = "https://"
	}
	return &door{scheme + address + "/v1/keys/", t, &http.Client{Transport: t, Timeout: cfg.Timeout}, cfg.AddCredentials}
}

func (d *door) close() { d.transport.CloseIdleConnections() }

// maxAnswer is more than all values of a key that this package writes.
const maxAnswer = 1 << 20

func (d *door) ask(method, key, value string, header http.Header) (code int, tag string, body []byte, err error) {
	r, err := http.NewRequestWithContext(context.Background(), method, d.keys+url.PathEscape(key), strings.NewReader(value))
	if err != nil {
		return 0, "", nil, err
	}
	r.Header = header
	if d.sign != nil {
		d.sign(r)
	}
	answer, err := d.client.Do(r)
	if err != nil {
		var long *url.Error // repeats the address
		if errors.As(err, &long) {
			err = long.Err
		}
		return 0, "", nil, err
	}
	defer answer.Body.Close()
	body, err = io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	return answer.StatusCode, answer.Header.Get("ETag"), body, err
}

func unexpected(code int, body []byte) error {
	return fmt.Errorf("%d %s: %s", code, http.StatusText(code), bytes.TrimSpace(body))
}

// read gives all values of a key, in order, and the ETag that they have together.
func (d *door) read(key string) (values []string, tag string, res unkai.Result) {
	code, tag, body, err := d.ask(http.MethodGet, key, "", http.Header{})
	switch {
	case err != nil:
	case code == http.StatusOK:
		return []string{string(body)}, tag, unkai.Result{Status: unkai.OK}
	case code == http.StatusNotFound:
		return nil, "", unkai.Result{Status: unkai.Miss}
	case code == http.StatusMultipleChoices:
		var all struct{ Values []struct{ Value []byte } }
		if err = json.Unmarshal(body, &all); err != nil {
			break
		}
		for _, v := range all.Values {
			values = append(values, string(v.Value))
		}
		slices.Sort(values)
		return values, tag, unkai.Result{Status: unkai.OK}
	default:
		err = unexpected(code, body)
	}
	return nil, "", unkai.Result{Status: unkai.Failed, Err: err}
}

// write puts a value in the place of those that have the tag, or of none. Without a value it
// deletes them, and without a tag either whatever is there.
func (d *door) write(key, value, tag string) unkai.Result {
	method, header := http.MethodPut, http.Header{}
	if value == "" {
		method = http.MethodDelete
	}
	if tag != "" {
		header.Set("If-Match", tag)
	} else if value != "" {
		header.Set("If-None-Match", "*")
	}
	code, _, body, err := d.ask(method, key, value, header)
	var dial *net.OpError
	switch {
	case err != nil && errors.As(err, &dial) && dial.Op == "dial":
		return unkai.Result{Status: unkai.Failed, Err: err}
	case err != nil && code == 0:
		return unkai.Result{Status: unkai.InDoubt, Err: err}
	case code == http.StatusCreated, code == http.StatusNoContent:
		return unkai.Result{Status: unkai.OK}
	case code == http.StatusPreconditionFailed, code == http.StatusNotFound:
		return unkai.Result{Status: unkai.Exists}
	case code < http.StatusInternalServerError, code == http.StatusServiceUnavailable, code == http.StatusInsufficientStorage:
		return unkai.Result{Status: unkai.Failed, Err: unexpected(code, body)}
	}
	return unkai.Result{Status: unkai.InDoubt, Err: unexpected(code, body)}
}
