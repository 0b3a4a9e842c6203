package redis

import (
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// batchRecorder records the keys of each batch, in upper case for a write.
type batchRecorder struct {
	frontend.Handler
	batches []string
}

func (r *batchRecorder) Do(b *kv.Batch) {
	var keys strings.Builder
	for _, op := range b.Ops {
		if op.Kind == kv.Program { // The coordinator declines it, and the queue takes over
			r.Handler.Do(b)
			return
		}
		if op.Kind == kv.Get {
			keys.Write(op.Key)
		} else {
			keys.WriteString(strings.ToUpper(string(op.Key)))
		}
	}
	r.batches = append(r.batches, keys.String())
	r.Handler.Do(b)
}

func TestPipelineRunsInStages(t *testing.T) {
	scripts := strings.NewReplacer("$incr", "EVAL redis.call('incr',KEYS[1]) 1", "$del", "EVAL redis.call('del',KEYS[1]) 1")
	for pipeline, want := range map[string]string{
		// The key l is a lock.
		"SET a 1; $del l":                    "A l L",
		"$incr a; $del l":                    "a A l L",
		"SET a 1; DEL l":                     "A L",
		"GET a; DEL l":                       "a L",
		"SET a 1; PEXPIRE l 0":               "A L",
		"SET a 1; GET l; DEL l":              "Al L",
		"HSET a f v; DELEX l IFEQ 1":         "a A l L",
		"HSET a f v; DELIFEQ l 1":            "a A l L",
		"SET a 1; MULTI; DEL l; EXEC":        "A l L",
		"MULTI; SET a 1; DEL l; EXEC":        "a A l L",
		"MULTI; GET l; SET a 1; DEL l; EXEC": "a A l L",
		"SET l 1 NX; GET a":                  "L a",
		"SET l 1 NX; DEL a; DEL b; DEL l":    "L ABL", // The hold orders the deletes
		"DEL a; SET a 1; DEL l":              "AA L",
		"DEL a; SET b 1; GET c; DEL l":       "ABc L",
		"HSET a f v; SET b 1":                "a A B",
		strings.Repeat("$incr a; $incr b; ", maxHeldScripts/2) + "$incr c": "ab AB c C",

		"GET a; SET b 1; HGETALL c; SETEX d 9 1; EXPIRE e 9": "aBcDE",
		"DEL a; UNLINK b; DEL c":                             "ABC",
		"SET a 1 NX; SETNX b 1":                              "AB",
		"$incr a; $incr b":                                   "ab AB",
		"INCR a; EXPIRE a 9; INCR b; EXPIRE b 9":             "ab AB",
		"MULTI; INCR a; EXEC; MULTI; INCR b; EXEC":           "ab AB",
		"SET a 1; INCR a; EXPIRE a 9; $incr a; GET a":        "a A",
	} {
		synctest.Test(t, func(t *testing.T) { // In real time, coordinator.MaxApplyTime can split a batch
			var recorder batchRecorder
			s := newTestServer(t, allowNonAtomic, func(shared *frontend.Config, _ *Config) {
				recorder.Handler = shared.Handler
				shared.Handler = &recorder
			})
			s.apply(&kv.Op{Kind: kv.Set, Key: []byte("l"), Value: []byte("1")})
			s.pipe().Want(scripts.Replace(pipeline), "...")
			if got := strings.Join(recorder.batches, " "); got != want {
				t.Errorf("%s: got the batches %q, want %q", pipeline, got, want)
			}
		})
	}
}
