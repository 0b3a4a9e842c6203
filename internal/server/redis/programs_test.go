package redis

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
	"unkai/internal/server/redis/script"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

const incrScript = "EVAL return(redis.call('incr',KEYS[1])) 1 k"

// enablePrograms makes the server run procedures in rounds. Otherwise the coordinator cannot run them, and the server
// uses its queues.
func (s *testServer) enablePrograms() *testServer {
	s.programs = NewInterpreter(s.front, InterpreterConfig{
		Listen: ":0", Scripts: script.NewEngine(),
		Self:     1,
		Topology: s.view,
		Timeout:  s.server.Timeout,
	})
	return s
}

// expectOps checks the last reply of a pipeline, and the kinds of the operations that it causes. A pipeline
// of several procedures needs virtual time, because coordinator.MaxApplyTime can split its operation.
func (s *testServer) expectOps(pipeline, reply string, want ...kv.Kind) {
	s.t.Helper()
	var got []kv.Kind
	s.setIntercept(func(op *kv.Op) *kv.Result {
		got = append(got, op.Kind)
		return nil
	})
	if s.pipe().Want(pipeline, reply); !slices.Equal(got, want) {
		s.t.Errorf("%.60s: got the operations %d, want %d", pipeline, got, want)
	}
}

func TestProceduresOfOneKeyAreOneOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t).enablePrograms()
		s.expectOps("INCR k; EXPIRE k 10; "+incrScript+"; MULTI; INCR k; TTL k; EXEC", "*[ :3 :10 ]", kv.Program)
		s.expectOps("EVAL_RO return(redis.call('get',KEYS[1])) 1 k", `$"3"`, kv.Get)
	})
}

func TestNodeWithoutRedisPortRunsNoScript(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t).enablePrograms()
		s.programs.Listen = ""
		s.expectOps(incrScript+"; INCR k", ":2", kv.Program, kv.Get, kv.Add)
		s.expectOps(incrScript, ":3", kv.Get, kv.Set)
		s.expectOps("INCR k", ":4", kv.Program)

		s.programs.Listen = ":0"
		s.server.Network = peertest.New(peertest.Node{BootID: 2}, 1) // The node has restarted
		s.expectOps(incrScript, ":5", kv.Program)
	})
}

func TestLargeProgramRunsOnce(t *testing.T) {
	s := newTestServer(t).enablePrograms()
	s.expectOps("SETRANGE k 99999 x", ":100000", kv.Program)
	s.expectOps("APPEND k y", ":100001", kv.Program)
	s.expectOps("EVAL redis.call('incr','n')return(string.rep('x',50000)) 0", `$"xxx...`, kv.Program)
	s.expectOps("GET n", `$"1"`, kv.Get)
	s.expectOps("APPEND k "+strings.Repeat("z", 300_000), ":400001", kv.Get, kv.Set)
}

// fixedBudget is a command.Budget with a size.
type fixedBudget int

func (b fixedBudget) Cover(bytes int) bool { return bytes <= int(b) }

// A program whose value or reply exceeds its budget has no effect, and asks for a budget with which it succeeds.
func TestProgramBeyondItsBudgetIsDeferred(t *testing.T) {
	in := newTestServer(t).enablePrograms().programs
	source := []byte("redis.call('incr','k') return string.rep('x',50000)")
	for name, c := range map[string]call{
		"value": {args: bytes.Fields([]byte("setrange k 49999 x"))},
		"reply": {script: &scriptCall{source: source, keyName: []byte("k")}},
	} {
		op := &kv.Op{Kind: kv.Program, Key: []byte("k")}
		op.Value, _ = appendProgram(nil, []*procedure{{calls: []call{c}}}, 1<<20)
		res, _, hasWrite := in.Run(op, kv.Item{}, fixedBudget(10_000))
		if !coordinator.IsDeferred(&res) || hasWrite {
			t.Fatalf("%s: got %+v", name, res)
		}
		if res, _, hasWrite = in.Run(op, kv.Item{}, fixedBudget(res.Size)); res.Status != kv.OK || !hasWrite {
			t.Errorf("%s: the repetition returned %+v", name, res)
		}
	}
}

func TestProgramRunsAtMostOnce(t *testing.T) {
	for _, c := range []struct {
		result kv.Result
		reply  string
		value  string
	}{
		{kv.Result{Status: kv.InDoubt, Err: peer.ErrConnLost}, "-INDOUBT...", "$nil"},
		{kv.Result{Status: kv.OK}, "-INDOUBT...", "$nil"}, // The output is malformed
		{kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}, "-NOTAPPLIED...", "$nil"},
		{kv.Result{Status: kv.Failed, Err: store.ErrFull}, ":1", `$"1"`},
	} {
		s := newTestServer(t).enablePrograms()
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if op.Kind != kv.Program {
				return nil
			}
			return new(c.result)
		})
		s.pipe().Want(incrScript, c.reply)
		s.pipe().Want("GET k", c.value)
	}
}

func FuzzPrograms(f *testing.F) {
	eval := call{script: &scriptCall{source: []byte("return {1, {redis.call('get', 'k')}}"), keyName: []byte("k")}}
	exec := &procedure{isExec: true, watched: []watchedKey{{}}, calls: []call{{args: bytes.Fields([]byte("incr k"))}, eval, eval}}
	seed, _ := appendProgram(nil, []*procedure{exec}, 100)
	f.Add(seed)
	exec.key = []byte(groupIDPrefix + " {k}")
	seed, _ = appendProgram(nil, []*procedure{exec}, 100)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, message []byte) {
		_, _ = decodeOutcomes(message, []*procedure{{}}) // It must not panic
		s := newTestServer(t).enablePrograms()
		res := s.apply(&kv.Op{Kind: kv.Program, Key: []byte("k"), Value: message})
		if res.Status == kv.CannotRun {
			res = s.enableHashTags("").apply(&kv.Op{Kind: kv.Program, Key: []byte(" {k}"), WholeGroup: true, Value: message})
		}
		if res.Status != kv.OK {
			return
		}
		if _, err := decodeOutcomes(res.Item.Value, slices.Repeat([]*procedure{{}}, len(message))); err != nil {
			t.Errorf("invalid output %q: %v", res.Item.Value, err)
		}
	})
}
