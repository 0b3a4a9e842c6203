package adminclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"unkai/internal/api"
)

// deleteStallTimeout is how long a prefix delete may report no progress.
// DeletePrefix then cancels the request and fails. The keys that are already deleted stay deleted.
const deleteStallTimeout = 2 * time.Minute

func deletePrefixPath(prefix string) string { return "/v1/keys?prefix=" + url.QueryEscape(prefix) }

// EstimateDelete estimates how many keys DeletePrefix would delete. It needs only the permission to
// write them.
func (c Client) EstimateDelete(ctx context.Context, prefix string) (api.DeleteEstimate, error) {
	r, err := c.fetchOnce(ctx, http.MethodDelete, deletePrefixPath(prefix)+"&dry_run=true", nil)
	if err != nil {
		return api.DeleteEstimate{}, err
	}
	if r.Status != http.StatusOK {
		return api.DeleteEstimate{}, c.explainDeleteStatus(r)
	}
	n, _, err := decodeResponse[api.DeleteEstimate](c.Address, r)
	return n, err
}

// DeletePrefix deletes the keys with a prefix, and calls report for each step. It returns nil only if the
// server has confirmed the end. The server streams its progress as one JSON object per line. A delete can
// take long, so only a pause in that stream times out.
func (c Client) DeletePrefix(ctx context.Context, prefix string, report func(api.DeleteProgress)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(deleteStallTimeout, func() { cancel(errors.New("the server has stopped responding")) })
	defer stalled.Stop()
	resp, err := c.send(ctx, http.MethodDelete, deletePrefixPath(prefix)+"&progress=true", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		r, err := readResponse(resp, maxResponseSize)
		return errors.Join(c.explainDeleteStatus(r), err)
	}
	for lines := json.NewDecoder(resp.Body); ; {
		var p api.DeleteProgress
		if err := lines.Decode(&p); err != nil {
			return fmt.Errorf("%w: the response from %s is incomplete: %w", ErrUnavailable, c.Address, err)
		}
		stalled.Reset(deleteStallTimeout)
		report(p)
		switch {
		case p.Error != "":
			return fmt.Errorf("%w: %s", ErrUnavailable, p.Error)
		case p.Done:
			return nil
		}
	}
}

func (c Client) explainDeleteStatus(r Response) error {
	switch message := strings.TrimSpace(string(r.Body)); r.Status {
	case http.StatusBadRequest:
		return InvalidError{errors.New(message)}
	case http.StatusServiceUnavailable:
		return fmt.Errorf("%w: %s", ErrUnavailable, message)
	}
	return explainStatus(c.Address, r)
}
