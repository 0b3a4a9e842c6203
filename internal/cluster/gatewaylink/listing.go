package gatewaylink

import (
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/query/listing"
)

// A gateway has no replica, so it sends key listings, counts and statistics requests to a node. This file has
// both sides: Server.handleList runs on the node, and the methods of Watcher run on the gateway.
//
// A prefix delete (package bulkdelete) runs on the gateway, but has a node take each [bulkdelete.Survey] and delete
// its always-writable keys.
//
// The Server recognizes all these requests by their List, so even one that lists nothing has a List.

// Lister lists the keys of the cluster.
type Lister interface {
	ListPage(ctx context.Context, req *kv.List) (kv.Page, error)
	EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error)
}

// listResponse is the reply to a request with a List. It is encoded as listsVersion followed by
// gob, because keys and values are binary.
type listResponse struct {
	Page  kv.Page
	Count kv.Count
	Stats []byte
	// Wrong describes an invalid query, which no other node would accept either. Gob sends the
	// field name.
	Wrong string

	Survey  bulkdelete.Survey
	Deleted int64
	// ReplicaError is the error of a request that needs all replicas. Other nodes would fail too.
	ReplicaError string
}

const (
	// listsVersion is the first byte of a listResponse.
	listsVersion = 1
	// listTimeout limits one request, on the gateway and on the node.
	listTimeout = 30 * time.Second
)

// Package listing must end a slow page first.
const _ = uint64(listTimeout - listing.MaxPageTime)

func (s *Server) handleList(_ kv.NodeID, body []byte) ([]byte, error) {
	var req request
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	isTooLong := func(p []byte) bool { return len(p) > kv.MaxKeyLen }
	if len(req.List.Only) > kv.MaxOnly || slices.ContainsFunc(slices.Concat(req.List.Prefixes, req.Delete), isTooLong) {
		return encodeListResponse(&listResponse{
			Wrong: fmt.Sprintf("a key can have at most %d bytes, and a listing at most %d ranges",
				kv.MaxKeyLen, kv.MaxOnly),
		})
	}
	lister := s.cfg.Lister()
	if lister == nil {
		return nil, errors.New("this node is starting or stopping; try another node")
	}
	ctx, cancel := context.WithTimeout(s.ctx, listTimeout)
	defer cancel()
	var resp listResponse
	var err error
	switch {
	case req.Survey:
		resp.Survey, err = s.cfg.Replicas.SurveyNodes(ctx)
		if 2*len(resp.Survey.Unreachable) > resp.Survey.Nodes { // This node is probably the partitioned one
			return nil, errors.New("most nodes are unreachable; start them, or send the request to a node")
		}
	case len(req.Delete) > 0:
		resp.Deleted, err = s.cfg.Replicas.DeleteEverywhere(ctx, req.Delete)
	case req.Stats:
		resp.Stats, err = s.cfg.Stats(ctx)
	case req.Count:
		resp.Count, err = lister.EstimateCount(ctx, req.List.Prefixes)
	default:
		resp.Page, err = lister.ListPage(ctx, req.List)
	}
	switch {
	case errors.Is(err, kv.ErrQuestion): // The query is invalid
		resp.Wrong = err.Error()
	case err != nil && req.List.AllReplicas:
		resp.ReplicaError = err.Error()
	case err != nil:
		return nil, err
	}
	return encodeListResponse(&resp)
}

func encodeListResponse(resp *listResponse) ([]byte, error) {
	out := bytes.NewBuffer([]byte{listsVersion})
	if err := gob.NewEncoder(out).Encode(resp); err != nil {
		return nil, fmt.Errorf("encode the listing: %w", err)
	}
	return out.Bytes(), nil
}

// ListPage fetches a page of keys from a node.
func (w *Watcher) ListPage(ctx context.Context, req *kv.List) (kv.Page, error) {
	resp, err := w.callList(ctx, request{List: req})
	return resp.Page, err
}

// EstimateCount fetches a node's estimate of the number of keys.
func (w *Watcher) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	resp, err := w.callList(ctx, request{List: &kv.List{Prefixes: prefixes}, Count: true})
	return resp.Count, err
}

// Stats returns what ServerConfig.Stats returns on a node.
func (w *Watcher) Stats(ctx context.Context) ([]byte, error) {
	resp, err := w.callList(ctx, request{List: &kv.List{}, Count: true, Stats: true})
	return resp.Stats, err
}

// SurveyNodes implements bulkdelete.Replicas.
func (w *Watcher) SurveyNodes(ctx context.Context) (bulkdelete.Survey, error) {
	resp, err := w.callList(ctx, request{List: &kv.List{AllReplicas: true}, Survey: true})
	return resp.Survey, err
}

// DeleteEverywhere implements bulkdelete.Replicas.
func (w *Watcher) DeleteEverywhere(ctx context.Context, keys [][]byte) (int64, error) {
	resp, err := w.callList(ctx, request{List: &kv.List{AllReplicas: true}, Delete: keys})
	return resp.Deleted, err
}

// callList tries the connected nodes one at a time until one responds.
func (w *Watcher) callList(ctx context.Context, req request) (resp listResponse, err error) {
	text, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	err = errNoReachableNode
	for _, id := range w.listNodes(w.isUsable) {
		var reply []byte
		if reply, err = peer.CallSyncWithTimeout(ctx, listTimeout, w.cfg.Network, id, peer.MsgWatch, text); err != nil {
			if ctx.Err() != nil {
				return resp, err
			}
			continue
		}
		if len(reply) == 0 || reply[0] != listsVersion {
			err = fmt.Errorf("node %v has sent a listing in an unknown format", id)
			continue
		}
		if err = gob.NewDecoder(bytes.NewReader(reply[1:])).Decode(&resp); err != nil {
			return listResponse{}, fmt.Errorf("node %v: %w", id, err)
		}
		if resp.Wrong != "" {
			return listResponse{}, invalidQueryError(resp.Wrong)
		}
		if resp.ReplicaError != "" {
			return resp, errors.New(resp.ReplicaError)
		}
		return resp, nil
	}
	return resp, err
}

var errNoReachableNode = errors.New("no node of the cluster is reachable; try again")

type invalidQueryError string

func (e invalidQueryError) Error() string        { return string(e) }
func (e invalidQueryError) Is(target error) bool { return target == kv.ErrQuestion }
