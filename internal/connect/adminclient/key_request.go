package adminclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

// Outcomes of a failed request for a key. A write that returns any error other than ErrInDoubt has changed
// nothing, except that a rejected set can remove the old value in a cache namespace.
var (
	ErrKeyNotFound   = errors.New("key not found")
	ErrCompareFailed = errors.New("comparison failed")
	// ErrUnavailable is a temporary failure of a read. DeletePrefix also returns it, and may then have
	// deleted some keys.
	ErrUnavailable = errors.New("unavailable")
	// ErrNotApplied is a temporary failure of a write, which is safe to retry.
	ErrNotApplied = errors.New("not applied")
	// ErrInDoubt means that the write may or may not take effect.
	ErrInDoubt = errors.New("in doubt")
)

// maxKeyResponseSize is in bytes. It allows for several siblings of the largest size, in base64. A read of a longer
// response fails.
const maxKeyResponseSize = 1 << 30

// Condition makes a write depend on the key's current state. The zero value always holds.
type Condition struct {
	CAS    uint64 // Unless 0, the key must have this CAS unique
	Absent bool   // The key must not exist
}

func (c Condition) header() http.Header {
	h := http.Header{}
	if c.CAS != 0 {
		h.Set("If-Match", `"`+strconv.FormatUint(c.CAS, 10)+`"`)
	}
	if c.Absent {
		h.Set("If-None-Match", "*")
	}
	return h
}

// GetKey returns a key's value, or all its siblings, and the CAS unique that covers them.
func (c Client) GetKey(ctx context.Context, key string) (values []api.Sibling, cas uint64, err error) {
	r, header, err := c.requestKey(ctx, http.MethodGet, key, nil, nil)
	if err != nil {
		return nil, 0, err
	}
	cas, ok := parseVersion(header)
	if !ok {
		return nil, 0, fmt.Errorf("the response from %s is not from an Unkai node", c.Address)
	}
	if r.Status == http.StatusMultipleChoices {
		var siblings struct {
			Values []api.Sibling `json:"values"`
		}
		if err := json.Unmarshal(r.Body, &siblings); err != nil || len(siblings.Values) == 0 {
			return nil, 0, fmt.Errorf("the response from %s has an invalid list of siblings", c.Address)
		}
		return siblings.Values, cas, nil
	}
	flags, _ := strconv.ParseUint(header.Get("Unkai-Flags"), 10, 32) // A missing header means 0
	maxAge, _ := strconv.ParseInt(header.Get("Unkai-Max-Age"), 10, 64)
	return []api.Sibling{{Value: r.Body, Flags: uint32(flags), MaxAge: maxAge}}, cas, nil
}

// SetKey stores a value and returns its CAS unique.
func (c Client) SetKey(ctx context.Context, key string, value api.Sibling, cond Condition) (cas uint64, err error) {
	header := cond.header()
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Unkai-Flags", strconv.FormatUint(uint64(value.Flags), 10))
	if value.MaxAge != 0 {
		header.Set("Unkai-Max-Age", strconv.FormatInt(value.MaxAge, 10))
	}
	if _, header, err = c.requestKey(ctx, http.MethodPut, key, value.Value, header); err != nil {
		return 0, err
	}
	cas, _ = parseVersion(header) // The write succeeded even if a proxy dropped the headers
	return cas, nil
}

// DeleteKey deletes a key.
func (c Client) DeleteKey(ctx context.Context, key string, cond Condition) error {
	_, _, err := c.requestKey(ctx, http.MethodDelete, key, nil, cond.header())
	return err
}

func parseVersion(h http.Header) (cas uint64, ok bool) {
	cas, err := strconv.ParseUint(strings.Trim(h.Get("Unkai-Version"), `"`), 10, 64)
	return cas, err == nil
}

// requestKey sends one request for a key, and returns the response only if it reports success. It traces
// the connection to classify a failure. A write without a response is in doubt only if the client had
// connected, because only then can the server have received it.
func (c Client) requestKey(
	ctx context.Context, method, key string, body []byte, header http.Header,
) (Response, http.Header, error) {
	var dialed, connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { dialed.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	isWrite := method != http.MethodGet
	temporary := ErrUnavailable // The error for a failure that is safe to retry
	if isWrite {
		temporary = ErrNotApplied
	}
	path := keysPath + strings.ReplaceAll(url.PathEscape(key), ".", "%2E") // A proxy would remove the segment ".."
	resp, err := c.sendWithHeader(ctx, method, path, body, header)
	// A notHTTPError has two causes. A server that responds in another protocol has not applied the request. A closed
	// connection, however, may be a node that crashed after it applied a write. That case gets its own message here,
	// and the write counts as in doubt below. After a handshakeError (TLS), the server has not read the request.
	notHTTP, isNotHTTP := errors.AsType[notHTTPError](err)
	isOtherProtocol := isNotHTTP && strings.Contains(notHTTP.cause.Error(), "malformed HTTP")
	if isNotHTTP && !isOtherProtocol { // The node may have crashed
		err = fmt.Errorf("the server at %s closed the connection: it has stopped, or this is not its --http address",
			c.Address)
	}
	switch {
	case err == nil:
	case !dialed.Load() || errors.As(err, new(handshakeError)) || isOtherProtocol:
		return Response{}, nil, err
	case isWrite && connected.Load():
		return Response{}, nil, fmt.Errorf("%w: no response to the write: %w", ErrInDoubt, err)
	default:
		return Response{}, nil, fmt.Errorf("%w: %w", temporary, err)
	}
	defer resp.Body.Close()
	r, err := readResponse(resp, maxKeyResponseSize)
	hasValue := r.Status == http.StatusOK || r.Status == http.StatusMultipleChoices
	switch {
	case isWrite && (r.Status == http.StatusNoContent || r.Status == http.StatusCreated):
		return r, resp.Header, nil
	case isWrite || !hasValue:
		return Response{}, nil, c.explainKeyStatus(r, isWrite, temporary)
	case len(r.Body) > maxKeyResponseSize: // A retry would fail too
		return Response{}, nil, fmt.Errorf("%s: %w", c.Address, err)
	case err != nil:
		return Response{}, nil, fmt.Errorf("%w: the response from %s is incomplete: %w", temporary, c.Address, err)
	}
	return r, resp.Header, nil
}

// explainKeyStatus returns the error for an unsuccessful response. It uses the HTTP status as well as Unkai's error
// code, because a proxy's response has no code. temporary is the error for a failure that is safe to retry. After a
// server error, a write is in doubt unless the node's message starts with "not applied".
func (c Client) explainKeyStatus(r Response, isWrite bool, temporary error) error {
	message := strings.TrimSpace(string(r.Body))
	switch {
	case r.Code == errcode.KeyNotFound,
		r.Code == errcode.PreconditionFailed && strings.HasSuffix(message, "no such key"):
		return ErrKeyNotFound
	case r.Status == http.StatusPreconditionFailed:
		return ErrCompareFailed
	case r.Code == errcode.TLSRequired:
		return c.tlsRequiredError()
	case r.Status == http.StatusBadRequest:
		return InvalidError{errors.New(message)}
	case r.Status >= 300 && r.Status < 500:
		return explainStatus(c.Address, r)
	case !isWrite && r.Status >= 500:
		return fmt.Errorf("%w: %s", temporary, message)
	case !isWrite:
		return explainStatus(c.Address, r)
	}
	if reason, ok := strings.CutPrefix(message, "not applied: "); ok {
		return fmt.Errorf("%w: %s", temporary, reason)
	}
	if reason, ok := strings.CutPrefix(message, "in doubt: "); ok {
		return fmt.Errorf("%w: %s", ErrInDoubt, reason)
	}
	return fmt.Errorf("%w: %w", ErrInDoubt, explainStatus(c.Address, r)) // Such as a proxy's 502 or 503
}
