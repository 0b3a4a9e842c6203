package eventual

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/datapath/replica"
)

// EnsureReplicated sees to it that all replicas of these keys that can be reached hold the
// same, and those that join them are among them. It reports the first key's error, if there
// is one; then it is to be tried again.
func (c *Coordinator) EnsureReplicated(keys [][]byte) error {
	for part := range slices.Chunk(keys, maxTasks) {
		if err := c.ensure(part); err != nil {
			return err
		}
	}
	return nil
}

func (c *Coordinator) ensure(keys [][]byte) error {
	running := c.running.enter()
	defer running.Add(-1)
	var b unkai.Batch
	for _, k := range keys {
		op := b.Add()
		op.Key, op.NoValue, op.NoBump = k, true, true
	}
	w := c.batches.Get().(*batch)
	defer w.end()
	w.b, w.top, w.now = &b, c.cfg.Topology(), c.cfg.Now()
	w.ensure = true
	b.Results = make([]unkai.Result, len(keys))
	w.run(b.Ops, b.Results)
	for i := range keys {
		if err := errors.Join(w.tasks[i].catchUp(), w.tasks[i].ensured()); err != nil {
			return fmt.Errorf("replicate %q: %w", keys[i], err)
		}
	}
	return nil
}

// catchUp has this replica take over the watermark of another one, when it was not told of it.
// All have held the same when it was stored, and who joined them has got all of that since.
func (t *task) catchUp() error {
	c, w := t.w.c, unkai.Watermark{}
	if t.route.Migrating || t.keeper != c.cfg.Local {
		return nil
	}
	for _, q := range t.heard {
		if q.Status == replica.OK && slices.Contains(t.route.Members, q.to) {
			w = w.Max(q.known.Watermark)
		}
	}
	return c.cfg.Local.SetWatermark(t.bucket, w)
}

// mend has the replicas that were asked, and know less than this node, take that over.
func (t *task) mend() {
	next := t.mine.known.Record // without a tail: nobody knows anything
	for _, q := range t.heard {
		switch {
		case q.Status != replica.OK || !slices.Contains(t.route.Members, q.to):
		case len(next.CausalMeta) == 0 || q.Found.Record.Promise == next.Promise:
			t.taken = append(t.taken, q.to)
		default:
			t.give(q.to, replica.MergeRepair, q.known.Watermark)
		}
	}
}

// ensured says which replica may lack what this node holds.
func (t *task) ensured() error {
	if t.result.Err != nil {
		return t.result.Err
	}
	if t.own == failed {
		return t.err
	}
	for i, id := range t.route.Members {
		if id == t.w.c.cfg.Self {
			continue
		}
		joins := t.route.Joining && i >= len(t.route.CurrentReplicas())
		if !joins && !t.w.c.alive(id) {
			continue
		}
		if !slices.Contains(t.taken, id) {
			return fmt.Errorf("node %v: %w", id, errSilent)
		}
	}
	return nil
}

var errSilent = errors.New("the replica did not confirm the write")
