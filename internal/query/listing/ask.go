package listing

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/wait"
)

const (
	// patience is for how long is tried to get an answer about a bucket: until then a node that
	// died is known to be dead, and others have heard of a new topology.
	patience = 4 * time.Second
	again    = 20 * time.Millisecond
)

var (
	errElsewhere = errors.New("the node does not store the bucket in this topology")
	errDamaged   = errors.New("the node has corrupt records")
	errEarlier   = errors.New("the node runs a release that cannot list keys; upgrade it first")
	errSilent    = errors.New("the node appears to be down")
)

// poll is a question to the replicas of a bucket under one topology.
type poll struct {
	*Lister
	// body is what the question has behind the bucket and its epoch, for who gives the values
	// and for the others.
	body   func(values bool) []byte
	kind   bucketrpc.Kind
	bucket unkai.Bucket
	top    *topology.Topology
	route  *topology.Route
	strong bool // it is about strong keys
	always bool // and about always writable ones
	tried  quorum.Mask
	heard  quorum.Mask
	valued bool // somebody has given the values
	// journals: who knows what a copy lacks.
	journals quorum.Mask
	replies  [][]byte // by member, behind the state
	errs     []error  // likewise
}

func (l *Lister) poll(k bucketrpc.Kind, b unkai.Bucket, prefixes [][]byte, body func(values bool) []byte) *poll {
	top := l.Topology()
	p := &poll{Lister: l, kind: k, body: body, bucket: b, top: top, route: top.Route(b)}
	p.errs, p.replies = make([]error, len(p.route.Members)), make([][]byte, len(p.route.Members))
	p.strong, p.always = regimes(top, prefixes)
	return p
}

// patiently does something until it works, or there is no point in trying again.
func patiently(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for before := error(nil); ; {
		err := do(ctx)
		if err != nil && before != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return before // this try was cut short, and tells less
		}
		if before = err; err == nil || errors.Is(err, errEarlier) || errors.Is(err, unkai.ErrQuestion) || wait.Sleep(ctx, again) != nil {
			return err
		}
	}
}

// regimes says which keys can begin with one of these prefixes, or at all.
func regimes(top *topology.Topology, prefixes [][]byte) (strong, always bool) {
	if !top.HasNamespaces() {
		return true, false
	}
	note := func(ns *topology.Namespace) {
		if top.Mode(ns) == topology.Strong {
			strong = true
		} else {
			always = true
		}
	}
	if len(prefixes) == 0 {
		prefixes = [][]byte{nil}
	}
	for _, p := range prefixes {
		note(top.Namespace(p))
		for i := range top.Namespaces {
			if len(top.Namespaces[i].Prefix) > len(p) && matches(top.Namespaces[i].Prefix, [][]byte{p}) {
				note(&top.Namespaces[i])
			}
		}
	}
	return strong, always
}

// ask asks replicas until enough have answered: of strong keys as many as tell what is chosen,
// of others all that can be reached. With more, it asks those that were not asked yet.
func (p *poll) ask(ctx context.Context, more bool) error {
	for {
		members := p.next(more)
		if members == 0 {
			return p.lacking()
		}
		p.tried |= members
		values := -1
		if more || !p.valued {
			values = p.nearest(members)
		}
		bucketrpc.CallReplicas(p.route.Members, members, func(i int, id unkai.NodeID) error {
			p.replies[i], p.errs[i] = p.one(ctx, id, i == values)
			return nil // p.errs also keeps the errors of earlier calls
		})
		for i := range p.replies {
			if members.Has(i) && p.errs[i] == nil {
				p.heard = p.heard.With(i)
				p.valued = p.valued || i == values
			}
		}
		more = false
	}
}

// next are the members to be asked now.
func (p *poll) next(more bool) (m quorum.Mask) {
	present := quorum.FirstN(len(p.route.CurrentReplicas()))
	need := p.need() - (p.heard & present).Count()
	all := more || p.always || p.route.Migrating
	for _, own := range [...]bool{true, false} {
		for i, id := range p.route.Members {
			if p.tried.Has(i) || (id == p.Self) != own || id != p.Self && (id == 0 || !p.Reachable(id)) {
				continue
			}
			if all || need > 0 && present.Has(i) {
				m = m.With(i)
				need--
			}
		}
	}
	return m
}

// need is how many present replicas have to answer.
func (p *poll) need() int {
	if !p.strong {
		return 1
	}
	return max(p.route.Read.Current.Required, p.route.Write.Current.Required)
}

// nearest is who of some gives the values: this node's replica, if it is one of them.
func (p *poll) nearest(m quorum.Mask) int {
	at := -1
	for i, id := range p.route.Members {
		if m.Has(i) && i < len(p.route.CurrentReplicas()) && (at < 0 || id == p.Self) {
			at = i
		}
	}
	return at
}

// one asks one replica.
func (p *poll) one(ctx context.Context, id unkai.NodeID, values bool) ([]byte, error) {
	q := append(bucketrpc.NewRequest(p.kind, p.bucket, p.route.Epoch), p.body(values)...)
	reply, err := p.exchange(ctx, id, q)
	if err != nil {
		if wire.IsMalformed(err) {
			err = errEarlier
		}
		return nil, err
	}
	in := wire.NewReader(reply)
	switch bucketrpc.Status(in.U8()) {
	case bucketrpc.StatusOK:
		return in.Rest(), nil
	case bucketrpc.StatusUnknown:
		return nil, errDamaged
	default:
		return nil, errElsewhere
	}
}

// exchange asks a node, which may be this one.
func (l *Lister) exchange(ctx context.Context, id unkai.NodeID, q []byte) ([]byte, error) {
	if id != l.Self {
		return l.Call(ctx, id, q)
	}
	in := wire.NewReader(q)
	return l.Handle(bucketrpc.Kind(in.U8()), in)
}

// lacking says which replicas are missing; nil: enough have answered.
func (p *poll) lacking() error {
	have := (p.heard & quorum.FirstN(len(p.route.CurrentReplicas()))).Count()
	if have >= p.need() {
		return nil
	}
	var why []error
	for i, id := range p.route.CurrentReplicas() {
		switch {
		case p.heard.Has(i):
		case id == 0:
			why = append(why, errors.New("a replica is lost"))
		case p.errs[i] != nil:
			why = append(why, fmt.Errorf("node %v: %w", id, p.errs[i]))
		default:
			why = append(why, fmt.Errorf("node %v: %w", id, errSilent))
		}
	}
	return fmt.Errorf("cannot list the keys of bucket %d: %d of its %d replicas must respond, but %d did: %w",
		p.bucket, p.need(), len(p.route.CurrentReplicas()), have, errors.Join(why...))
}
