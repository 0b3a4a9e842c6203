package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"unkai/internal/api"
)

// withAudit (audit.go) calls describeRequest before the permission check and the handler, so a denied or
// invalid request is described too. It adds the outcome afterwards.

// describeRequest returns the action, target and parameters of an audited request. It copies only
// known fields, so no secret can reach the log. An unknown route is described by its pattern.
func (s *Server) describeRequest(r *http.Request) api.Event {
	switch r.Pattern {
	case "GET /v1/users": // needsAudit skips this route unless the client requests the hashes
		return api.Event{Action: "export password hashes", Target: "users"}
	case "GET /v1/keys":
		q, _ := parseListQuery(r) // The handler rejects an invalid query.
		return api.NewListEvent(bytes.Join(q.Prefixes, nil), q.Values)
	case deletePrefixRoute:
		return api.Event{Action: api.ActionDeletePrefix, Target: r.URL.Query().Get("prefix")}
	case "POST /v1/backup":
		q := r.URL.Query()
		return api.Event{
			Action:       api.ActionExportKeys,
			Target:       cmp.Or(q.Get("prefix"), api.AllKeys),
			StartsExport: q.Get("part") == "0" && q.Get("from") == "0", // The log never omits it as a repetition
		}
	case "POST /v1/backup/completed":
		return api.Event{Action: "backup completed", Target: wholeCluster}
	case "POST /v1/gateways/remove":
		hosts := strings.Join(peekJSON[api.RemoveGatewaysRequest](r).Hosts, ",")
		return api.Event{Action: "gateway remove", Target: cmp.Or(hosts, wholeCluster)}
	case "POST /v1/users":
		return describeUserRequest(peekJSON[api.UserRequest](r))
	case "POST /v1/jobs":
		return s.describeJobRequest(peekJSON[api.JobRequest](r))
	case "POST /v1/job":
		return describeJobAction(peekJSON[api.JobAction](r))
	case "POST /v1/namespaces":
		req := peekJSON[api.NamespaceRequest](r)
		var p parameters
		p.add(req.R != 0, "r", req.R)
		p.add(req.W != 0, "w", req.W)
		addOptional(&p, "siblings", req.Siblings)
		addOptional(&p, "max_ttl_seconds", req.MaxTTLSeconds)
		addOptional(&p, "max_bytes", req.MaxBytes)
		addOptional(&p, "evict", req.Evict)
		addOptional(&p, "home", req.Home)
		addOptional(&p, "local", req.Local)
		addOptional(&p, "hash_tags", req.HashTags)
		p.add(req.AllowEviction, "allow_eviction", true)
		return p.toEvent("namespace "+req.Action, cmp.Or(req.Prefix, api.AllKeys))
	case "POST /v1/indexes":
		req := peekJSON[api.IndexRequest](r)
		return parameters{"field=" + req.Field}.toEvent("index "+req.Action, cmp.Or(req.Prefix, api.AllKeys))
	case "POST /v1/repair":
		if req := peekJSON[api.RepairRequest](r); req.Bucket != nil {
			return api.Event{Action: "repair", Target: "bucket " + strconv.Itoa(*req.Bucket)}
		}
		return api.Event{Action: "repair", Target: wholeCluster}
	case "POST /v1/recover":
		req := peekJSON[api.RecoveryRequest](r)
		var p parameters
		p.add(len(req.Lost) > 0, "lost", strings.Join(req.Lost, ","))
		p.add(req.NewIdentity, "new_identity", true)
		p.add(req.Force, "force", true)
		return p.toEvent("recover", wholeCluster)
	case "POST /v1/recover/merged":
		return api.Event{Action: "restore merge", Target: wholeCluster}
	case "POST /v1/recover/cancel":
		return api.Event{Action: "recover cancel", Target: wholeCluster}
	case "POST /v1/recover/acknowledge":
		return api.Event{Action: "recover acknowledge", Target: wholeCluster}
	case "POST /v1/upgrade":
		return parameters{fmt.Sprint("level=", peekJSON[api.FinishUpgradeRequest](r).FeatureLevel)}.toEvent(
			"upgrade finish",
			wholeCluster)
	case "POST /v1/slow":
		return parameters{fmt.Sprint("seconds=", peekJSON[api.SlowLogRequest](r).ThresholdSeconds)}.toEvent(
			"slow threshold",
			wholeCluster)
	}
	return api.Event{Action: r.Pattern, Target: wholeCluster}
}

const wholeCluster = "cluster"

// peekJSON decodes as much of the request body as is valid.
func peekJSON[T any](r *http.Request) (req T) {
	_ = json.NewDecoder(bytes.NewReader(peekBody(r))).Decode(&req) // The handler rejects invalid JSON.
	return req
}

func describeUserRequest(req api.UserRequest) api.Event {
	var p parameters
	p.add(req.Permissions != nil, "can", strings.Join(req.Permissions, ","))
	p.add(req.Prefixes != nil, "prefixes", strings.Join(req.Prefixes, ","))
	p.add(req.Hosts != nil, "hosts", strings.Join(req.Hosts, ","))
	p.add(req.GatewayHosts, "gateways", true)
	return p.toEvent("user "+req.Action, cmp.Or(req.Name, wholeCluster))
}

func (s *Server) describeJobRequest(req api.JobRequest) api.Event {
	var p parameters
	p.add(req.GiveUpLost, "give_up_lost", true)
	p.add(req.DiskLost, "disk_lost", true)
	p.add(req.Force, "force", true)
	p.add(req.Weight != 0, "weight", req.Weight)
	p.add(req.Replicas != 0, "replicas", req.Replicas)
	if req.Zone != nil {
		p.add(true, "zone", *req.Zone)
	}
	if s.cfg.FormatNode != nil {
		for i, name := range req.Nodes {
			req.Nodes[i] = s.cfg.FormatNode(name)
		}
	}
	return p.toEvent("job "+req.Kind, cmp.Or(strings.Join(req.Nodes, ", "), wholeCluster))
}

func describeJobAction(req api.JobAction) api.Event {
	var p parameters
	switch {
	case req.Action == "auto-replace":
		if req.AutoReplaceSeconds != nil {
			p.add(true, "seconds", *req.AutoReplaceSeconds)
		}
		return p.toEvent(req.Action, wholeCluster)
	case req.Action == "throttle":
		p.add(true, "bytes_per_second", req.Throttle)
		return p.toEvent("job throttle", wholeCluster)
	case req.JobID != 0:
		return p.toEvent("job "+req.Action, "job "+strconv.Itoa(req.JobID))
	}
	return p.toEvent("job "+req.Action, "running job")
}

// parameters holds the NAME=VALUE pairs of an event's detail.
type parameters []string

func (p *parameters) add(isSet bool, name string, value any) {
	if isSet {
		*p = append(*p, fmt.Sprintf("%s=%v", name, value))
	}
}

func addOptional[T any](p *parameters, name string, value *T) {
	if value != nil {
		p.add(true, name, *value)
	}
}

func (p parameters) toEvent(action, target string) api.Event {
	return api.Event{Action: strings.TrimSpace(action), Target: target, Detail: strings.Join(p, " ")}
}
