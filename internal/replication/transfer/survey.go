package transfer

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/wait"
)

// maxLevel is the deepest level of a tree that is asked for at once, 512 KiB.
const maxLevel = 16

// survey is what the members of a bucket on its way hold, durably, as sums of the
// nodes of one level of their trees. This node's are own.
type survey struct {
	route *topology.Route
	self  int
	level int
	sums  [][]uint64 // by member; nil: it is away, or could not say
	// levels are those of the sums until all are of one.
	levels []int
}

// equal are the members that hold below a node just what this one does.
func (s *survey) equal(n uint32) (m quorum.Mask) {
	for i, sums := range s.sums {
		if sums != nil && sums[n] == s.sums[s.self][n] {
			m = m.With(i)
		}
	}
	return m
}

// fold makes sums those of the level above.
func fold(sums []uint64) []uint64 {
	for i := range len(sums) / 2 {
		sums[i] = sums[2*i] + sums[2*i+1]
	}
	return sums[:len(sums)/2]
}

func newSurvey(self unkai.NodeID, route *topology.Route, level int) *survey {
	n := len(route.Members)
	return &survey{route: route, self: slices.Index(route.Members, self), level: level, sums: make([][]uint64, n), levels: make([]int, n)}
}

// survey asks those of a bucket's members in who for their sums. Who should answer and
// does not is an error only where it joins: of the present ones fewer may be enough.
func (m *Migrator) survey(ctx context.Context, b unkai.Bucket, route *topology.Route, who quorum.Mask, level int) (*survey, error) {
	return m.surveyBut(ctx, b, route, who, level, nil)
}

// surveyBut is survey without a question to those who have answered already, at that level:
// of a tree that was folded while it held little there is a deeper one to be had.
func (m *Migrator) surveyBut(ctx context.Context, b unkai.Bucket, route *topology.Route, who quorum.Mask, level int, heard *survey) (*survey, error) {
	s := newSurvey(m.Self, route, level)
	levels := s.levels
	errs := bucketrpc.CallReplicas(route.Members, quorum.FirstN(len(route.Members)), func(i int, id unkai.NodeID) (err error) {
		switch {
		case i == s.self:
			levels[i], s.sums[i], err = m.sumUp(ctx, b, level)
		case heard != nil && heard.sums[i] != nil && heard.levels[i] == level:
			levels[i], s.sums[i] = heard.levels[i], heard.sums[i]
		case id != 0 && who.Has(i) && m.Reachable(id):
			levels[i], s.sums[i], err = m.askSurvey(ctx, id, b, route.Epoch, level)
		}
		return err
	})
	for i, err := range errs {
		if err != nil && (i == s.self || route.Write.Joining.Members.Has(i)) {
			return nil, err
		}
		if s.sums[i] != nil {
			s.level = min(s.level, levels[i])
		}
	}
	for i := range s.sums {
		for s.sums[i] != nil && levels[i] > s.level {
			s.sums[i] = fold(s.sums[i])
			levels[i]--
		}
	}
	return s, nil
}

func (m *Migrator) askSurvey(ctx context.Context, to unkai.NodeID, b unkai.Bucket, e unkai.Epoch, level int) (int, []uint64, error) {
	in, err := bucketrpc.CheckResponse(m.Call(ctx, to, append(bucketrpc.NewRequest(bucketrpc.MsgLevelDigests, b, e), byte(level))))
	if err != nil {
		return 0, nil, err
	}
	return readSums(in, level)
}

// noSums stands for a level where there are none.
const noSums = 0xff

func appendSums(b []byte, level int, sums []uint64) []byte {
	b = wire.AppendU32(append(slices.Grow(b, 5+8*len(sums)), byte(level)), uint32(len(sums)))
	for _, s := range sums {
		b = wire.AppendU64(b, s)
	}
	return b
}

// readSums reads those of a level, or of one further up, to the message's end.
func readSums(in *wire.Reader, level int) (int, []uint64, error) {
	at := int(in.U8())
	sums := make([]uint64, in.ListLen(8, 1<<maxLevel))
	for i := range sums {
		sums[i] = in.U64()
	}
	if err := in.Finish(); err != nil || at > level || len(sums) != 1<<at {
		return 0, nil, errors.Join(wire.ErrMalformed, err)
	}
	return at, sums, nil
}

// read takes in what a member says that it holds, if it can say.
func (s *survey) read(member int, in *wire.Reader) (err error) {
	if in.Len() == 1 && in.U8() == noSums {
		return nil
	}
	s.levels[member], s.sums[member], err = readSums(in, s.level)
	return err
}

func (m *Migrator) serveSurvey(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	level := int(in.U8())
	if err := in.Finish(); err != nil || level > maxLevel {
		return nil, errors.Join(wire.ErrMalformed, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), surveyLimit)
	defer cancel()
	at, sums, err := m.sumUp(ctx, b, level)
	if err != nil {
		return nil, err
	}
	return appendSums([]byte{byte(bucketrpc.StatusOK)}, at, sums), nil
}

const (
	// surveyLimit is for how long a bucket may be counted before a survey.
	surveyLimit = 2 * time.Second
	// countAgain is how often it is looked whether somebody else has counted it.
	countAgain = time.Millisecond
)

// known looks at the sums of a bucket once they are known. Where it holds so little
// that it costs nothing, its tree has a level then: who has just joined holds next to
// nothing, and will hold much.
func (m *Migrator) known(ctx context.Context, b unkai.Bucket, level int) (replica.TreeInfo, error) {
	for {
		t := m.Replica.TreeInfo(b)
		if t.Built && (t.Depth >= level || t.Records > 8<<level) {
			return t, nil
		}
		if err := m.Replica.RebuildTreeToDepth(ctx, b, level); err != nil {
			return t, err
		}
		if t = m.Replica.TreeInfo(b); t.Built {
			return t, nil
		}
		if wait.Sleep(ctx, countAgain) != nil { // somebody else is counting it
			return t, ctx.Err()
		}
	}
}

// sumUp are the sums of all nodes of a level of this node's tree, or of one further
// up. What they sum is durable.
func (m *Migrator) sumUp(ctx context.Context, b unkai.Bucket, level int) (int, []uint64, error) {
	if _, err := m.known(ctx, b, level); err != nil {
		return 0, nil, err
	}
	for ; level >= 0; level-- {
		if sums, ok := m.Replica.AppendDigests(nil, b, level, nodesOf(level)); ok {
			if !slices.ContainsFunc(sums, func(s uint64) bool { return s != 0 }) {
				return level, sums, nil // who holds nothing does not hold anything durably
			}
			return level, sums, m.Replica.Sync()
		}
	}
	return 0, nil, bucketrpc.ErrReplicaNotReady
}

// nodesOf are all nodes of a level.
func nodesOf(level int) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for n := range uint32(1) << level {
			if !yield(n) {
				return
			}
		}
	}
}
