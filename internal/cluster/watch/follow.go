// Package watch has processes that are no members keep up with a cluster: a Server at each
// node tells them what has changed, and a Follower listens to two of these. Who follows costs a
// node nothing while nothing changes.
package watch

import (
	"encoding/json"
	"time"

	"unkai"
	"unkai/internal/clock"
)

// question asks what has changed since a topology, and waits until something has.
type question struct {
	KnownVersion json.RawMessage `json:"known,omitempty"` // see manager.Known
	// AddrsDigest is the sum of the addresses that the asker knows; 0: of none.
	AddrsDigest uint64 `json:"places,omitempty"`
	// FlushAt, if not null, has the cluster flushed at that instant instead: see flush_all.
	FlushAt *int64 `json:"flush,omitempty"`
	// List, if not null, asks for a page of keys instead, or how many there are.
	List  *unkai.List `json:"list,omitempty"`
	Count bool        `json:"count,omitempty"`
	// NoWait requests an immediate reply, because the gateway needs the time. Earlier releases ignore it.
	NoWait bool `json:"no_wait,omitempty"`
	// Stats, sent with Count, requests the cluster's statistics. An earlier release counts keys instead.
	Stats bool `json:"stats,omitempty"`
}

// answer is empty when nothing has changed for long.
type answer struct {
	Update json.RawMessage `json:"since,omitempty"` // see manager.Learned
	// Addrs are the addresses of the members by their ids, and Sum is of them all.
	Addrs       map[string]string `json:"places,omitempty"`
	AddrsDigest uint64            `json:"sum,omitempty"`
	// InDoubtReason is why a flush may or may not have been carried out.
	InDoubtReason string `json:"doubt,omitempty"`
	// StoppingBootID says that this run of the node is about to end: it is asked nothing more.
	StoppingBootID uint64 `json:"leaves,omitempty"`
	// Clock is the node's time; earlier releases omit it. Held is how many milliseconds the
	// request waited at the node.
	Clock        *clock.Reading `json:"clock,omitempty"`
	WaitedMillis int64          `json:"held,omitempty"`
}

const (
	// holdFor is how long a question waits for a change, and askFor how long its asker does.
	holdFor = 30 * time.Second
	askFor  = holdFor + 10*time.Second
)
