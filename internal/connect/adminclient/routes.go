package adminclient

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/sliceutil"
	"unkai/internal/core/errcode"
)

// This file has the typed methods of the HTTP API's routes. Most return the decoded response and its raw
// JSON, which a command prints for --json. Package api defines the types and their terms.

const usersPath = "/v1/users"

// Status returns the status of the node or gateway.
func (c Client) Status(ctx context.Context) (api.Status, []byte, error) {
	return c.getStatus(ctx, "/v1/status")
}

// ConfirmedStatus is like Status, but a node first collects the findings of the other nodes, and their view of a
// restart.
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
	list, raw, err := get[api.NodeList](ctx, c, "/v1/nodes")
	if err == nil && (list.Findings == nil || list.FaultTolerance == nil) {
		err = c.tooOldError()
	}
	return list, raw, err
}

func (c Client) getStatus(ctx context.Context, path string) (api.Status, []byte, error) {
	s, raw, err := get[api.Status](ctx, c, path)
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

// GetJSON returns the response of any route that serves JSON.
func (c Client) GetJSON(ctx context.Context, path string) (json.RawMessage, error) {
	body, _, err := get[json.RawMessage](ctx, c, path)
	return body, err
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

// HotKeys returns the most requested keys.
func (c Client) HotKeys(ctx context.Context) (api.HotKeys, []byte, error) {
	return get[api.HotKeys](ctx, c, "/v1/hot")
}

// History returns the statistics of the last hour.
func (c Client) History(ctx context.Context) (api.History, []byte, error) {
	return get[api.History](ctx, c, "/v1/history")
}

// SlowLog returns recent slow and failed operations.
func (c Client) SlowLog(ctx context.Context) (api.SlowLog, []byte, error) {
	return get[api.SlowLog](ctx, c, "/v1/slow")
}

// SetSlowThreshold sets the duration from which an operation counts as slow.
func (c Client) SetSlowThreshold(ctx context.Context, req api.SlowLogRequest) (api.SlowLog, []byte, error) {
	return post[api.SlowLog](ctx, c, "/v1/slow", req)
}

// Jobs returns the running job and recent jobs.
func (c Client) Jobs(ctx context.Context) (api.JobList, []byte, error) {
	return get[api.JobList](ctx, c, "/v1/jobs")
}

// PlanJob previews a job without starting it.
func (c Client) PlanJob(ctx context.Context, req api.JobRequest) (api.Plan, []byte, error) {
	return post[api.Plan](ctx, c, "/v1/plan", req)
}

// StartJob starts a job.
func (c Client) StartJob(ctx context.Context, req api.JobRequest) (api.Job, []byte, error) {
	return post[api.Job](ctx, c, "/v1/jobs", req)
}

// ControlJob pauses, resumes, cancels or throttles the running job, or configures auto-replace.
func (c Client) ControlJob(ctx context.Context, req api.JobAction) (api.JobList, []byte, error) {
	return post[api.JobList](ctx, c, "/v1/job", req)
}

// StartRepair starts an anti-entropy repair.
func (c Client) StartRepair(ctx context.Context, req api.RepairRequest) (api.RepairReport, []byte, error) {
	return post[api.RepairReport](ctx, c, "/v1/repair", req)
}

// UpgradeStatus returns the progress of a rolling upgrade.
func (c Client) UpgradeStatus(ctx context.Context) (api.UpgradeStatus, []byte, error) {
	return get[api.UpgradeStatus](ctx, c, "/v1/upgrade")
}

// FinishUpgrade raises the cluster's feature level.
func (c Client) FinishUpgrade(ctx context.Context, req api.FinishUpgradeRequest) (api.UpgradeStatus, []byte, error) {
	return post[api.UpgradeStatus](ctx, c, "/v1/upgrade", req)
}

// PlanRecovery previews a recovery.
func (c Client) PlanRecovery(ctx context.Context, req api.RecoveryRequest) (api.RecoveryPlan, []byte, error) {
	return post[api.RecoveryPlan](ctx, c, "/v1/recover/plan", req)
}

// StartRecovery starts or resumes a recovery.
func (c Client) StartRecovery(ctx context.Context, req api.RecoveryRequest) (api.RecoveryPlan, []byte, error) {
	return post[api.RecoveryPlan](ctx, c, "/v1/recover", req)
}

// CancelRecovery cancels a recovery while a survivor has yet to finish reading its store.
func (c Client) CancelRecovery(ctx context.Context) ([]byte, error) {
	_, body, err := post[struct{}](ctx, c, "/v1/recover/cancel", struct{}{})
	return body, err
}

// CompareKeys compares keys of a backup with those of the cluster.
func (c Client) CompareKeys(ctx context.Context, req api.CompareRequest) (api.CompareResponse, []byte, error) {
	return post[api.CompareResponse](ctx, c, "/v1/recover/compare", req)
}

// RecordBackupMerged reports the start or the end of a merge into the suspect and lost buckets.
func (c Client) RecordBackupMerged(ctx context.Context, req api.MergeProgress) error {
	_, _, err := post[struct{}](ctx, c, "/v1/recover/merged", req)
	return err
}

// AcknowledgeLoss clears the list of suspect and lost buckets.
func (c Client) AcknowledgeLoss(ctx context.Context) (api.DataLoss, []byte, error) {
	return post[api.DataLoss](ctx, c, "/v1/recover/acknowledge", struct{}{})
}

// RemoveGateways removes stopped and lost gateways from the status.
func (c Client) RemoveGateways(
	ctx context.Context, req api.RemoveGatewaysRequest,
) (api.RemovedGateways, []byte, error) {
	return post[api.RemovedGateways](ctx, c, "/v1/gateways/remove", req)
}

// Namespaces lists the namespaces.
func (c Client) Namespaces(ctx context.Context) (api.NamespaceList, []byte, error) {
	return get[api.NamespaceList](ctx, c, "/v1/namespaces")
}

// ChangeNamespace sets or removes a namespace.
func (c Client) ChangeNamespace(ctx context.Context, req api.NamespaceRequest) (api.NamespaceList, []byte, error) {
	return post[api.NamespaceList](ctx, c, "/v1/namespaces", req)
}

// Indexes lists the secondary indexes.
func (c Client) Indexes(ctx context.Context) (api.IndexList, []byte, error) {
	return get[api.IndexList](ctx, c, "/v1/indexes")
}

// ChangeIndex adds or removes a secondary index.
func (c Client) ChangeIndex(ctx context.Context, req api.IndexRequest) (api.IndexList, []byte, error) {
	return post[api.IndexList](ctx, c, "/v1/indexes", req)
}

// Users lists the users.
func (c Client) Users(ctx context.Context) (api.Users, []byte, error) {
	return get[api.Users](ctx, c, usersPath)
}

// ExportUsers lists the users with their password hashes.
func (c Client) ExportUsers(ctx context.Context) (api.UserExport, []byte, error) {
	return get[api.UserExport](ctx, c, usersPath+"?password_hashes=1")
}

// ChangeUser adds, changes or removes a user, or sets whether authentication is required.
func (c Client) ChangeUser(ctx context.Context, req api.UserRequest) (api.Users, []byte, error) {
	return post[api.Users](ctx, c, usersPath, req)
}

// Locate returns the replicas of a key.
func (c Client) Locate(ctx context.Context, key string) (api.Location, []byte, error) {
	return get[api.Location](ctx, c, "/v1/locate?key="+url.QueryEscape(key))
}

// Explain returns each replica's version of a key.
func (c Client) Explain(ctx context.Context, key string) (api.Explanation, []byte, error) {
	return get[api.Explanation](ctx, c, "/v1/explain?key="+url.QueryEscape(key))
}

// RepairProgress returns the progress of a repair.
func (c Client) RepairProgress(ctx context.Context, id string) (api.RepairReport, []byte, error) {
	return get[api.RepairReport](ctx, c, "/v1/repair?id="+url.QueryEscape(id))
}

// ListKeys returns one page of the keys that match an encoded query.
func (c Client) ListKeys(ctx context.Context, query string) (api.KeyPage, []byte, error) {
	return get[api.KeyPage](ctx, c, "/v1/keys?"+query)
}

// CountKeys estimates the number of keys that match an encoded query.
func (c Client) CountKeys(ctx context.Context, query string) (api.KeyCount, []byte, error) {
	return get[api.KeyCount](ctx, c, "/v1/keys?count=true&"+query)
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

// RecordBackup reports that a backup of all keys has completed.
func (c Client) RecordBackup(ctx context.Context) error {
	_, _, err := post[struct{}](ctx, c, "/v1/backup/completed", struct{}{})
	return err
}

// SyncSettings returns once the node has every committed change of the settings. That needs a majority of the
// managers.
func (c Client) SyncSettings(ctx context.Context) error {
	_, _, err := get[struct{}](ctx, c, "/v1/backup/sync")
	return err
}
