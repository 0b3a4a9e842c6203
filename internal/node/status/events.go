package status

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/security/audit"
)

const eventsMethod rpc.Method[rpc.Empty, *api.EventList] = "events"

// livenessInterval is how often a node checks which members have gone down or come up.
// The check can miss an outage that is shorter than this.
const livenessInterval = time.Second

func (s *Reporter) handleEvents(kv.NodeID, rpc.Empty) (*api.EventList, error) {
	return &api.EventList{Events: s.EventLog.Recent()}, nil
}

// Events returns the recent events of all reachable nodes. Job events come from the topology, so
// they survive restarts.
func (s *Reporter) Events(ctx context.Context) (api.EventList, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.EventList{}, jobs.ErrNoTopology
	}
	var out api.EventList
	ids := top.NodeIDs()
	responses := eventsMethod.CallAll(ctx, s.RPC, ids, s.Members.IsReachable, callTimeout, rpc.Empty{})
	for i, resp := range responses {
		if resp == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
			continue
		}
		for _, e := range resp.Events {
			e.Node = ids[i].String()
			out.Events = append(out.Events, e)
		}
	}
	list := s.Jobs.DescribeJobs(top)
	if list.Running != nil {
		list.Ended = append(list.Ended, *list.Running)
	}
	for i := range list.Ended {
		out.Events = append(out.Events, s.jobEvents(&list.Ended[i])...)
	}
	out.Events = audit.Merge(out.Events)
	return out, nil
}

// jobEvents returns the events for a job's start and, if it has ended, its end.
func (s *Reporter) jobEvents(j *api.Job) []api.Event {
	nodes := make([]string, len(j.Nodes))
	for i, id := range j.Nodes {
		nodes[i] = s.FormatNode(id)
	}
	started := api.Event{
		Time:   j.StartedAt,
		Kind:   api.EventJob,
		Action: "job started",
		Target: "job " + strconv.Itoa(j.ID),
		Detail: strings.TrimSpace(j.Kind + " " + strings.Join(nodes, ", ")),
	}
	if j.Auto {
		started.Detail = "automatic " + started.Detail
	}
	if j.EndedAt == 0 {
		return []api.Event{started}
	}
	ended := started
	ended.Time, ended.Action = j.EndedAt, "job "+j.State
	return []api.Event{started, ended}
}

// FormatNode appends a node's host name or address to its ID. It returns other text unchanged.
func (s *Reporter) FormatNode(text string) string {
	id, err := kv.ParseNodeID(text)
	if err != nil || s.NodeAddress(id) == "" {
		return text
	}
	return fmt.Sprintf("%s (%s)", text, s.NodeAddress(id))
}

// NodeAddress returns a member's host name or peer address, or "".
func (s *Reporter) NodeAddress(id kv.NodeID) string {
	return cmp.Or(s.Members.HostName(id), s.Members.PeerAddr(id))
}

// WatchNodes adds an event whenever a member or gateway goes down or comes back, until ctx ends.
func (s *Reporter) WatchNodes(ctx context.Context) {
	// The boot ID of each member that this node has reached, or 0 while the member is down. A new
	// boot ID reveals a restart between two checks.
	var bootIDs map[kv.NodeID]uint64
	var gateways gatewayStates
	for {
		current := map[kv.NodeID]uint64{}
		for _, id := range s.Members.Topology().NodeIDs() {
			var bootID uint64
			if s.Members.IsReachable(id) {
				bootID = s.Members.Network().BootID(id)
			}
			previous, wasReached := bootIDs[id]
			if wasReached || bootID != 0 {
				current[id] = bootID
			}
			if wasReached && previous != bootID && previous != 0 {
				s.addNodeEvent("node down", id)
			}
			if wasReached && previous != bootID && bootID != 0 {
				s.addNodeEvent("node up", id)
			}
		}
		bootIDs = current
		gateways = gateways.update(s.roster.listExpected(), s.connectedGateways(), s.EventLog.Add)
		s.outages.update(s.Members.Topology().NodeIDs(), s.Members.IsReachable)
		if wait.Sleep(ctx, livenessInterval) != nil {
			return
		}
	}
}

func (s *Reporter) addNodeEvent(action string, id kv.NodeID) {
	s.EventLog.Add(api.Event{Kind: api.EventNode, Action: action, Target: id.String(), Detail: s.NodeAddress(id)})
}

// gatewayStates holds the process ID of each gateway that has been connected to this node, or 0 while it is not. A new
// ID reveals a restart between two checks.
type gatewayStates map[api.Subject]kv.NodeID

// update returns the current states, and adds an event for each gateway that has disconnected or returned.
func (previous gatewayStates) update(
	expected []expectedGateway, connected map[kv.NodeID]string, add func(api.Event),
) gatewayStates {
	current := gatewayStates{}
	for _, g := range expected {
		if _, isConnected := connected[g.id]; isConnected {
			current[g.subject()] = g.id
		} else if _, wasConnected := previous[g.subject()]; wasConnected {
			current[g.subject()] = 0
		}
	}
	for gateway, before := range previous {
		now := current[gateway]
		if before != now && before != 0 {
			add(api.Event{Kind: api.EventGateway, Action: "gateway down", Target: gateway.ID})
		}
		if before != now && now != 0 {
			add(api.Event{Kind: api.EventGateway, Action: "gateway up", Target: gateway.ID})
		}
	}
	return current
}
