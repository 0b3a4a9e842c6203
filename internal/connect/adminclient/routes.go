package adminclient

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/sliceutil"
	"unkai/internal/core/errcode"
)

// This file declares the routes of the HTTP API. Most are constants. A route is a method of Client if it builds a
// query or checks the response. Package api defines the types and their terms.

// GetRoute is the path of a route that responds with T.
type GetRoute[T any] string

// PostRoute is the path of a route that accepts Request and responds with T.
type PostRoute[Request, T any] string

const usersPath = "/v1/users"

const (
	// Identify returns the ID and addresses of the node or gateway.
	Identify GetRoute[api.Identity] = "/v1/identity"
	// HotKeys returns the most requested keys.
	HotKeys GetRoute[api.HotKeys] = "/v1/hot"
	// History returns the statistics of the last hour.
	History GetRoute[api.History] = "/v1/history"
	// SlowLog returns recent slow and failed operations.
	SlowLog GetRoute[api.SlowLog] = "/v1/slow"
	// SetSlowThreshold sets the duration from which an operation counts as slow.
	SetSlowThreshold PostRoute[api.SlowLogRequest, api.SlowLog] = "/v1/slow"
	// Jobs returns the running job and recent jobs.
	Jobs GetRoute[api.JobList] = "/v1/jobs"
	// PlanJob previews a job without starting it.
	PlanJob PostRoute[api.JobRequest, api.Plan] = "/v1/plan"
	// StartJob starts a job.
	StartJob PostRoute[api.JobRequest, api.Job] = "/v1/jobs"
	// ControlJob pauses, resumes, cancels or throttles the running job, or configures auto-replace.
	ControlJob PostRoute[api.JobAction, api.JobList] = "/v1/job"
	// StartRepair starts an anti-entropy repair.
	StartRepair PostRoute[api.RepairRequest, api.RepairReport] = "/v1/repair"
	// UpgradeStatus returns the progress of a rolling upgrade.
	UpgradeStatus GetRoute[api.UpgradeStatus] = "/v1/upgrade"
	// FinishUpgrade raises the cluster's feature level.
	FinishUpgrade PostRoute[api.FinishUpgradeRequest, api.UpgradeStatus] = "/v1/upgrade"
	// PlanRecovery previews a recovery.
	PlanRecovery PostRoute[api.RecoveryRequest, api.RecoveryPlan] = "/v1/recover/plan"
	// StartRecovery starts or resumes a recovery.
	StartRecovery PostRoute[api.RecoveryRequest, api.RecoveryPlan] = "/v1/recover"
	// CancelRecovery cancels a recovery while a survivor has yet to finish reading its store.
	CancelRecovery PostRoute[struct{}, struct{}] = "/v1/recover/cancel"
	// CompareKeys compares keys of a backup with those of the cluster.
	CompareKeys PostRoute[api.CompareRequest, api.CompareResponse] = "/v1/recover/compare"
	// RecordBackupMerged reports the start or the end of a merge into the suspect and lost buckets.
	RecordBackupMerged PostRoute[api.MergeProgress, struct{}] = "/v1/recover/merged"
	// AcknowledgeLoss clears the list of suspect and lost buckets.
	AcknowledgeLoss PostRoute[struct{}, api.DataLoss] = "/v1/recover/acknowledge"
	// RemoveGateways removes stopped and lost gateways from the status.
	RemoveGateways PostRoute[api.RemoveGatewaysRequest, api.RemovedGateways] = "/v1/gateways/remove"
	// Namespaces lists the namespaces.
	Namespaces GetRoute[api.NamespaceList] = "/v1/namespaces"
	// ChangeNamespace sets or removes a namespace.
	ChangeNamespace PostRoute[api.NamespaceRequest, api.NamespaceList] = "/v1/namespaces"
	// Indexes lists the secondary indexes.
	Indexes GetRoute[api.IndexList] = "/v1/indexes"
	// ChangeIndex adds or removes a secondary index.
	ChangeIndex PostRoute[api.IndexRequest, api.IndexList] = "/v1/indexes"
	// Users lists the users.
	Users GetRoute[api.Users] = usersPath
	// ExportUsers lists the users with their password hashes.
	ExportUsers GetRoute[api.UserExport] = usersPath + "?password_hashes=1"
	// ChangeUser adds, changes or removes a user, or sets whether authentication is required.
	ChangeUser PostRoute[api.UserRequest, api.Users] = usersPath
	// RecordBackup reports that a backup of all keys has completed.
	RecordBackup PostRoute[struct{}, struct{}] = "/v1/backup/completed"
	// SyncSettings returns once the node has every committed change of the settings. That needs a majority of the
	// managers.
	SyncSettings GetRoute[struct{}] = "/v1/backup/sync"
)

// Status returns the status of the node or gateway.
func (c Client) Status(ctx context.Context) (api.Status, []byte, error) {
	return c.getStatus(ctx, "/v1/status")
}

// ConfirmedStatus is like Status, but a node first collects the findings of the other nodes, and has them confirm
// that it is safe to restart a node.
func (c Client) ConfirmedStatus(ctx context.Context) (api.Status, []byte, error) {
	return c.getStatus(ctx, "/v1/status?confirm")
}

// ProbedStatus is like ConfirmedStatus, but every node and gateway also tries new connections. node names the node
// that would restart, or is "" for any one.
func (c Client) ProbedStatus(ctx context.Context, node string) (api.Status, []byte, error) {
	path := "/v1/status?confirm&probe"
	if node != "" {
		path += "&node=" + url.QueryEscape(node)
	}
	ctx, cancel := context.WithTimeout(ctx, api.ConfirmTimeout)
	defer cancel()
	return c.getStatus(ctx, path)
}

// Nodes lists the nodes of the cluster.
func (c Client) Nodes(ctx context.Context) (api.NodeList, []byte, error) {
	list, raw, err := GetRoute[api.NodeList]("/v1/nodes").Get(ctx, c)
	if err == nil && (list.Findings == nil || list.FaultTolerance == nil) {
		err = c.tooOldError()
	}
	return list, raw, err
}

func (c Client) getStatus(ctx context.Context, path string) (api.Status, []byte, error) {
	s, raw, err := GetRoute[api.Status](path).Get(ctx, c)
	switch {
	case err != nil:
	case s.State == "":
		err = fmt.Errorf("the response from %s is not from an Unkai node", c.Address)
	case s.Findings == nil:
		err = c.tooOldError()
	}
	return s, raw, err
}

// tooOldError is for a response without a verdict, which would read as a cluster without faults.
func (c Client) tooOldError() error {
	return fmt.Errorf("the server at %s runs a release that is too old for this command: use that release's command", c.Address)
}

// CheckSettled returns an error unless size nodes are attached and no bucket is migrating.
func (c Client) CheckSettled(ctx context.Context, size int) error {
	list, _, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	attached := sliceutil.Count(list.Nodes, func(n api.Node) bool { return n.Alive && n.State == "attached" })
	if attached < size || list.Migrating > 0 {
		return fmt.Errorf("%d of %d nodes are attached and %d buckets are migrating", attached, size, list.Migrating)
	}
	return nil
}

// Locate returns the replicas of a key.
func (c Client) Locate(ctx context.Context, key string) (api.Location, []byte, error) {
	return GetRoute[api.Location]("/v1/locate?key="+url.QueryEscape(key)).Get(ctx, c)
}

// Explain returns each replica's version of a key.
func (c Client) Explain(ctx context.Context, key string) (api.Explanation, []byte, error) {
	return GetRoute[api.Explanation]("/v1/explain?key="+url.QueryEscape(key)).Get(ctx, c)
}

// RepairProgress returns the progress of a repair.
func (c Client) RepairProgress(ctx context.Context, id string) (api.RepairReport, []byte, error) {
	return GetRoute[api.RepairReport]("/v1/repair?id="+url.QueryEscape(id)).Get(ctx, c)
}

// ListKeys returns one page of the keys that match an encoded query.
func (c Client) ListKeys(ctx context.Context, query string) (api.KeyPage, []byte, error) {
	return GetRoute[api.KeyPage]("/v1/keys?"+query).Get(ctx, c)
}

// CountKeys estimates the number of keys that match an encoded query.
func (c Client) CountKeys(ctx context.Context, query string) (api.KeyCount, []byte, error) {
	return GetRoute[api.KeyCount]("/v1/keys?count=true&"+query).Get(ctx, c)
}

// CheckReady returns the response of the readiness check, whatever its status.
func (c Client) CheckReady(ctx context.Context) (Response, error) {
	return c.fetch(ctx, http.MethodGet, "/readyz", nil)
}

// CheckLogin returns the response of a route that requires authentication, whatever its status.
func (c Client) CheckLogin(ctx context.Context) (Response, error) {
	return c.fetch(ctx, http.MethodGet, "/v1/status", nil)
}

// IsAuthenticated reports whether the node accepted the credentials. The user may still lack the
// route's permission.
func (r Response) IsAuthenticated() bool {
	return r.Status == http.StatusOK || r.Status == http.StatusForbidden
}

// OpenBackup requests one part of a backup and returns the stream. Only ctx limits its duration.
func (c Client) OpenBackup(ctx context.Context, req *backup.Request) (io.ReadCloser, error) {
	path, body, err := req.Encode()
	if err != nil {
		return nil, err
	}
	resp, err := c.send(ctx, http.MethodPost, path, body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	reason, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err != nil {
		return nil, explainRequestError(c.Address, err)
	}
	err = explainStatus(c.Address, Response{resp.StatusCode, errcode.Code(resp.Header.Get(api.CodeHeader)), reason})
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden: // every node would respond the same
		err = backup.PermanentError{Err: err}
	}
	return nil, err
}
