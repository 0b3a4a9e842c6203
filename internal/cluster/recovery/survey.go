package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

// A survey is the first step of 'unkai recover' and of a restore. The members that respond become the survivors of
// the new request (newRequest). Addresses may have changed in a disaster, so a survey also dials those that the
// reports reveal.

// The request of both methods is the sender's peer address.
const (
	surveyMethod  rpc.Method[string, *report] = "recovery_survey"
	contactMethod rpc.Method[string, bool]    = "recovery_contact"
)

const (
	// surveyTimeout limits how long a survey tries to get a report from one address. Lost nodes never respond, so
	// each pass of a survey can take this long.
	surveyTimeout = 3 * time.Second
	// startTimeout limits how long a plan waits for the nodes that are starting.
	// Together with the last survey, it must fit in the timeout of the operator's request.
	startTimeout = 8 * time.Second
	// connectInterval is the pause before a survey calls a discovered node again, which it may not be
	// connected to yet.
	connectInterval = 20 * time.Millisecond
	// maxSurveyPasses limits how often a survey follows addresses that the responses have revealed. Each pass can
	// take surveyTimeout. Addresses that the last pass reveals are not tried.
	maxSurveyPasses = 3
	// maxContacts bounds the memory of contacts, which forgets all addresses when it is full.
	maxContacts = 4096
)

// report is a node's response to a survey.
type report struct {
	Preview     disaster.Inventory `json:"preview"`
	Reason      string             `json:"reason,omitempty"` // Why the store is not intact
	Address     string             `json:"address"`
	Request     *disaster.Request  `json:"request,omitempty"`
	Number      int                `json:"number"` // Of the latest recovery that the node knows
	Restoring   bool               `json:"restoring,omitempty"`
	Quarantined bool               `json:"quarantined,omitempty"`
	IsMemory    bool               `json:"memory,omitempty"`
	IsFenced    bool               `json:"fenced,omitempty"`

	Starting  bool `json:"starting,omitempty"` // The preview may omit damage
	CanCancel bool `json:"can_cancel,omitempty"`
	Unchanged bool `json:"unchanged,omitempty"` // See disaster.Request
	// NeedsNewRequest means that the node's inventory no longer describes its store.
	NeedsNewRequest bool   `json:"needs_new_request,omitempty"`
	Space           *Space `json:"space,omitempty"`
	// HeardAt corrects Book for the estimate of the last contact with a lost node. Book also takes the announcements
	// that third nodes pass on, which prove no contact. For each node that this process has not heard from directly,
	// HeardAt therefore holds the time that the book had when the process started.
	HeardAt map[kv.NodeID]int64 `json:"heard_at,omitempty"`

	Reachable []kv.NodeID                   `json:"reachable,omitempty"` // From this node
	Book      map[kv.NodeID]datadir.Address `json:"book"`                // The node's address book
	Contacts  []string                      `json:"contacts,omitempty"`  // See contacts
}

// contacts holds the addresses of nodes that cannot announce them in heartbeats, because their
// directories may be outdated. The zero value is empty.
type contacts struct {
	mu   sync.Mutex
	byID map[kv.NodeID]string
}

func (c *contacts) add(id kv.NodeID, addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil || len(c.byID) == maxContacts {
		c.byID = map[kv.NodeID]string{}
	}
	c.byID[id] = addr
}

func (c *contacts) get(id kv.NodeID) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byID[id]
}

func (c *contacts) list() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Values(c.byID))
}

// AnnounceAddress lets the reachable members find this node in a survey.
func (p *Participant) AnnounceAddress(ctx context.Context) {
	members := p.cfg.Members.KnownTopology().NodeIDs()
	contactMethod.CallAll(ctx, p.cfg.RPC, members, p.cfg.Network.IsAlive, time.Second, p.cfg.Address())
}

func (p *Participant) handleContact(from kv.NodeID, addr string) (bool, error) {
	p.contacts.add(from, addr)
	return true, nil
}

func (p *Participant) handleSurvey(from kv.NodeID, addr string) (*report, error) {
	p.contacts.add(from, addr)
	inv, err := p.describeDirectory()
	if err != nil {
		return nil, err
	}
	status := p.cfg.StoreStatus()
	inv.Condition = max(inv.Condition, status.Condition)
	inv.Corrupt = topology.NewBucketSet(slices.Concat(inv.Corrupt.Buckets(), status.Corrupt.Buckets()))
	r := &report{
		Preview:     inv,
		Reason:      status.Reason,
		Address:     p.cfg.Address(),
		Request:     p.cfg.Journal.Request(),
		Restoring:   p.isRestoring,
		Quarantined: p.cfg.Members.IsQuarantined(),
		IsMemory:    status.IsMemory,
		IsFenced:    p.cfg.Journal.IsFenced(),
		Book:        p.cfg.Members.Addresses(),
		Contacts:    p.contacts.list(),

		CanCancel:       !status.IsMemory && !p.isRestoring,
		Unchanged:       p.isUnchanged(),
		NeedsNewRequest: status.Reason != "" && p.cfg.Journal.HasInventory(),
		Space:           p.measureSpace(status),
	}
	r.Starting = status.IsUnchecked && r.Request == nil && !p.isRestoring
	if r.Request != nil {
		r.Number = r.Request.Number
	} else if top := p.cfg.Members.KnownTopology(); top != nil {
		r.Number = max(top.Recovery.Number, p.LastCancelled())
	}
	r.HeardAt = map[kv.NodeID]int64{}
	for _, id := range slices.Sorted(maps.Keys(r.Book)) {
		if !p.cfg.Members.HasHeardFrom(id) {
			r.HeardAt[id] = p.bookAtStart[id].AnnouncedAt
		}
		if id != p.cfg.Self && p.cfg.Network.IsAlive(id) {
			r.Reachable = append(r.Reachable, id)
		}
	}
	return r, nil
}

// isUnchanged returns this node's vote on disaster.Request.Unchanged, which means that the directories are not
// snapshots: the nodes have crashed with --restored still in their configuration. A node that is not restoring repeats
// the result of its last recovery.
func (p *Participant) isUnchanged() bool {
	if p.isRestoring {
		return p.cfg.Unchanged
	}
	return p.cfg.Journal.load().WasUnchanged
}

// survey holds the reports of the members that have responded.
type survey struct {
	top     *topology.Topology // The newest
	reports map[kv.NodeID]*report
	// failures holds the errors of nodes that accept connections but sent no report.
	failures map[kv.NodeID]error
	// dialed holds the result for each address that was tried.
	dialed map[string]fetchedReport
}

// runSurvey requests a report at every address that this node or a responding node knows.
func (p *Participant) runSurvey(ctx context.Context) (*survey, error) {
	own, err := p.handleSurvey(p.cfg.Self, p.cfg.Address())
	if err != nil {
		return nil, err
	}
	s := &survey{reports: map[kv.NodeID]*report{p.cfg.Self: own}, failures: map[kv.NodeID]error{}}
	s.dialed = map[string]fetchedReport{}
	for range maxSurveyPasses {
		addresses := slices.DeleteFunc(s.listAddresses(p.cfg.Join), func(addr string) bool {
			_, isDialed := s.dialed[addr]
			return isDialed || addr == ""
		})
		for i, r := range peer.FanOut(ctx, addresses, surveyTimeout, p.fetchReport) {
			s.dialed[addresses[i]] = r
			if r.err == nil {
				s.reports[r.id] = r.report
			} else if r.id != 0 {
				s.failures[r.id] = r.err
			}
		}
	}
	if s.top, err = disaster.NewestTopology(s.listPreviews()); err != nil {
		return nil, err
	}
	maps.DeleteFunc(s.reports, func(id kv.NodeID, _ *report) bool {
		_, isMember := s.top.Node(id)
		return !isMember
	})
	if s.reports[p.cfg.Self] == nil {
		return nil, fmt.Errorf("%w: this node is not a member; run the command at the node with the peer address %s",
			api.ErrConflict, s.addressOf(s.find(func(*report) bool { return true })))
	}
	return s, ctx.Err()
}

// surveyStartedNodes repeats a survey until every responding node has checked its store.
func (p *Participant) surveyStartedNodes(ctx context.Context) (*survey, error) {
	for deadline := time.Now().Add(startTimeout); ; {
		s, err := p.runSurvey(ctx)
		if err != nil {
			return nil, err
		}
		id := s.find(func(r *report) bool { return r.Starting })
		if id == 0 {
			return s, nil
		}
		if time.Now().After(deadline) || wait.Sleep(ctx, pollInterval) != nil {
			return nil, fmt.Errorf(
				"%w: node %v at %s is still opening its store; repeat the command when it has started",
				api.ErrConflict, id, s.addressOf(id))
		}
	}
}

type fetchedReport struct {
	id     kv.NodeID // 0 if no node of this cluster is at the address
	report *report
	err    error
}

func (p *Participant) fetchReport(ctx context.Context, addr string) (r fetchedReport) {
	r.id, r.err = p.cfg.Network.Discover(ctx, addr)
	if r.err != nil {
		return r
	}
	for {
		r.report, r.err = surveyMethod.Call(ctx, p.cfg.RPC, r.id, p.cfg.Address())
		if r.err == nil || errors.As(r.err, new(*peer.RemoteError)) || wait.Sleep(ctx, connectInterval) != nil {
			return r
		}
	}
}

// listAddresses returns the addresses at which a node may be that has not responded yet.
func (s *survey) listAddresses(seeds []string) []string {
	all := map[string]bool{}
	for _, r := range s.reports {
		for _, addr := range slices.Concat(seeds, r.Contacts) {
			all[addr] = true
		}
		for id, a := range r.Book {
			if s.reports[id] == nil {
				all[a.Peer], all[a.HostPort] = true, true
			}
		}
	}
	for _, r := range s.reports {
		delete(all, r.Address)
	}
	return slices.Sorted(maps.Keys(all))
}

func (s *survey) listPreviews() (out []disaster.Inventory) {
	for _, r := range s.reports {
		out = append(out, r.Preview)
	}
	return out
}

// find returns the lowest ID of a node whose report matches, or 0.
func (s *survey) find(matches func(*report) bool) kv.NodeID {
	for _, id := range s.top.NodeIDs() {
		if r := s.reports[id]; r != nil && matches(r) {
			return id
		}
	}
	return 0
}

// addressOf returns a member's current or last known address.
func (s *survey) addressOf(id kv.NodeID) string {
	if r := s.reports[id]; r != nil {
		return r.Address
	}
	if knower := s.find(func(r *report) bool { return r.Book[id].Peer != "" }); knower != 0 {
		return s.reports[knower].Book[id].Peer
	}
	return ""
}

// listRequests returns the unfinished request of each node that has one, in the order of the node IDs.
func (s *survey) listRequests() (out []*disaster.Request) {
	for _, id := range slices.Sorted(maps.Keys(s.reports)) {
		if req := s.reports[id].Request; req != nil {
			out = append(out, req)
		}
	}
	return out
}

// latestRequest returns the latest unfinished request, or nil.
func (s *survey) latestRequest() (latest *disaster.Request) {
	for _, r := range s.reports {
		if r.Request != nil && r.Request.IsLaterThan(latest) {
			latest = r.Request
		}
	}
	return latest
}

// newRequest returns a request in which all responding members take part.
// The recovery treats a survivor's directory as an earlier snapshot, which may lack acknowledged writes, if
// Outdated lists it. It treats all directories that way if Restored is set and Unchanged is not.
func (p *Participant) newRequest(s *survey) *disaster.Request {
	req := &disaster.Request{
		ID:        p.newRequestID(),
		Survivors: map[kv.NodeID]string{},
		Buckets:   s.top.Buckets,
		StartedAt: p.cfg.Now(),
	}
	req.Unchanged = true
	req.Cancellable = s.latestRequest() == nil // An earlier request may have merged records.
	for id, r := range s.reports {
		req.Survivors[id] = r.Address
		req.Number = max(req.Number, r.Number+1)
		req.Restored = req.Restored || r.Restoring
		// The node's directory is an older copy if a peer saw the node after the last time that the directory records.
		isSeenLater := s.find(func(other *report) bool { return other.Book[id].AnnouncedAt > r.Preview.AliveAt }) != 0
		req.Unchanged = req.Unchanged && r.Unchanged && (!r.Restoring || !isSeenLater)
		req.Cancellable = req.Cancellable && r.CanCancel
		if r.Quarantined && isSeenLater {
			req.Outdated = append(req.Outdated, id)
		}
	}
	req.Replaces = listReplaced(s.listRequests()...)
	if old := s.latestRequest(); old != nil {
		req.Outdated = append(req.Outdated, old.Outdated...)
	}
	slices.Sort(req.Outdated)
	return req
}

// listReplaced returns Request.Replaces for a request that replaces the unfinished ones. A lost node may
// have finished any of them, or any request that they have replaced. The limit drops the latter first.
// A finished request's ID becomes the cluster's ID in peer handshakes. The recovered cluster fences the nodes
// that still use a replaced ID.
func listReplaced(unfinished ...*disaster.Request) (out []uint64) {
	var direct, inherited []uint64
	for _, req := range unfinished {
		direct = append(direct, req.ID)
		inherited = append(inherited, req.Replaces...)
	}
	for _, id := range slices.Concat(direct, inherited) {
		if len(out) < disaster.MaxFenced && !slices.Contains(out, id) {
			out = append(out, id)
		}
	}
	return out
}
