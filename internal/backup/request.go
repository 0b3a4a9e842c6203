package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
)

// Request is a request for the keys of a part, or for some of them. Any node can serve it (package source).
type Request struct {
	Part int
	// FirstHash and LastHash limit the request to a range of the part. A LastHash of 0 means the end of the part.
	FirstHash, LastHash uint64
	Prefix              []byte
	// Fingerprints describes all keys that the client has in that range, in hash order. The node may omit the
	// hashes whose keys match.
	Fingerprints []Fingerprint
	// AllowGaps asks the node to send a Gap for keys that it cannot read, without waiting for their
	// replicas.
	AllowGaps bool
	// KnowsDataLoss confirms that the client knows of the part's suspect and lost buckets.
	// Without the confirmation, the node ends such a part with an error.
	KnowsDataLoss bool
}

// Hashes returns the requested range in a backup with the given number of parts.
func (q *Request) Hashes(parts int) Range {
	hashes := partRange(q.Part, parts)
	hashes.First = max(hashes.First, q.FirstHash)
	if q.LastHash != 0 {
		hashes.Last = min(hashes.Last, q.LastHash)
	}
	return hashes
}

// Encode encodes the request as an HTTP path and a body. The body is an empty part whose header has the
// fingerprints.
func (q *Request) Encode() (path string, body []byte, err error) {
	v := url.Values{
		"part":      {strconv.Itoa(q.Part)},
		"prefix":    {string(q.Prefix)},
		"from":      {fmt.Sprintf("%x", q.FirstHash)},
		"stale":     {"1"},
		"hash_tags": {"1"}, // COMPAT(0.9.0): Its nodes reject a request without it
	}
	if q.LastHash != 0 {
		v.Set("to", fmt.Sprintf("%x", q.LastHash))
	}
	if q.AllowGaps {
		v.Set("gaps", "1")
	}
	if q.KnowsDataLoss {
		v.Set("data_loss", "1")
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &Header{Format: Format, Part: q.Part, Fingerprints: encodeFingerprints(q.Fingerprints)})
	if err == nil {
		err = w.Close(0)
	}
	return "/v1/backup?" + v.Encode(), b.Bytes(), err
}

// DecodeRequest decodes a request that Encode produced.
func DecodeRequest(query url.Values, body io.Reader) (q Request, err error) {
	// With "stale", the command confirms that it can read the frames that mark invalidated values (kindKeysStale).
	if !query.Has("stale") {
		return q, errors.New("the backup command is too old for this node: use the command of the node's release")
	}
	if q.Part, err = strconv.Atoi(query.Get("part")); err != nil {
		return q, fmt.Errorf("part: %q is not a number", query.Get("part"))
	}
	if q.FirstHash, err = parseHash(query, "from"); err != nil {
		return q, err
	}
	if q.LastHash, err = parseHash(query, "to"); err != nil {
		return q, err
	}
	q.Prefix = []byte(query.Get("prefix"))
	q.AllowGaps = query.Has("gaps")
	q.KnowsDataLoss = query.Has("data_loss")
	r, err := NewReader(body)
	if errors.Is(err, io.EOF) {
		return q, nil
	}
	if err != nil {
		return q, err
	}
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		return q, errors.Join(errors.New("the body is not an empty part"), err)
	}
	if q.Fingerprints, err = decodeFingerprints(r.Header.Fingerprints); err != nil {
		return q, fmt.Errorf("read the fingerprints: %w", err)
	}
	return q, nil
}

func parseHash(query url.Values, name string) (uint64, error) {
	text := query.Get(name)
	if text == "" {
		return 0, nil
	}
	hash, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %q is not a hexadecimal hash", name, text)
	}
	return hash, nil
}
