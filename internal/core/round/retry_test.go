package round_test

import (
	"strings"
	"testing"

	"unkai/internal/core/round"
)

// untilLastTry returns the words of all tries between the first and the last one.
func untilLastTry(try string) string { return " " + strings.Repeat(try+" ", round.MaxTries-1) }

func TestRetries(t *testing.T) {
	const fencedTry, outbidTry = "local:v accept:fee", "local:v accept:rrr"
	const writeBack = "prepare:avv restore accept:off"
	runScripts(t, []script{
		{"unreachable replicas", "aa", "local:v prepare+omit:vff not-applied/no-quorum", setup{}},
		{"other epochs", "a", "local:v prepare+omit:vee retry local:v prepare:vee backoff", setup{}},
		{"higher promise", "a", "local:v prepare+omit:vrr retry local:v prepare:vrr backoff", setup{}},
		{"equal promise", "a", "local:v prepare+omit:v== retry", setup{}},
		{"accept that interrupts a rival", "s", "local:v accept:rrr backoff local:v", setup{}},
		{"accept without a rival", "s", "local:v accept:=== retry local:v", setup{}},
		{"accept that one replica may hold", "s", "local:v accept:rr- await:..r backoff local:v", setup{}},
		{"accept that is in doubt anyway", "s", "local:v accept:ur- backoff prepare", setup{}},
		{"accept that only a dead replica may hold", "s", "local:v accept:rr- backoff prepare", setup{peers: "--d"}},
		{"item that no replica stores", "s", "local:v accept:fff not-applied/no-quorum", setup{}},
		{"patch that no replica can apply", "s", "local:v accept:llf retry local:v accept:ooo succeeded", setup{}},
		{"item of several writes", "ss", "local:v accept:fff split/no-quorum", setup{}},
		{"refused write-back", "rr", "local:v confirm:vof prepare+omit:vo- accept:fff not-applied/no-quorum", setup{}},
		{"partial write-back", "r", "local:v confirm:vof prepare+omit:vo- accept:off retry local:v", setup{}},
		{"unreachable replicas in doubt", "s", "local:v accept:off retry prepare:aff backoff", setup{}},
		{"dropped request to a slow replica", "a", "local:v prepare+omit:vff retry", setup{peers: "--s"}},
		{
			"sole replica with a promise", "s", "local:v alone:r retry local:v alone:o succeeded",
			setup{shape: oneReplica},
		},
		{"sole replica that fails", "s", "local:v alone:u in-doubt/local", setup{shape: oneReplica}},

		{
			"always outdated", "s", "local:e retry" + untilLastTry("local:e retry") + "local:e not-applied/local",
			setup{},
		},
		{
			"always in other epochs", "ss",
			fencedTry + " retry" + untilLastTry(fencedTry+" backoff") + fencedTry + " not-applied/no-quorum", setup{},
		},
		{
			"always outbid", "ss",
			outbidTry + " backoff" + untilLastTry(outbidTry+" backoff") + outbidTry + " not-applied/no-quorum", setup{},
		},
		{
			"always in doubt", "ss",
			"local:v accept:off retry" + untilLastTry(writeBack+" backoff") +
				"prepare:fvv accept:fuu in-doubt/no-quorum",
			setup{},
		},
	})
}

func TestFullReplicas(t *testing.T) {
	const unsettledRead = "local:v confirm:vff prepare+omit:vFF prepare+omit+reserve"
	full := setup{peers: "-FF"}
	runScripts(t, []script{
		{"value that grows", "a", "local:w not-applied/no-space", full},
		{"value that grows beside one full replica", "a", "local:w accept", setup{peers: "--F"}},
		{"value that grows without a live quorum", "a", "local:w prepare+omit", setup{peers: "Fdd"}},
		{"value of the same size", "s", "local:w prepare+omit:wFF not-applied/no-quorum", full},
		{"value beside a read", "sr", "local:w prepare+omit:wFF split/no-quorum", full},
		{"value beside a slow replica", "s", "local:v accept:FFf retry", setup{peers: "--s"}},
		{"delete", "d", "local:w accept:FFF prepare+omit+reserve:www accept+reserve:ooo succeeded", full},
		{"touch", "t", "local:v prepare+omit:vFF prepare+omit+reserve:vvv accept+omit+reserve", full},
		{"add that turns out to store", "n", unsettledRead + ":vtt accept", setup{}},
		{"attempt", "s", "local:v accept:oFF prepare+reserve:avv restore accept+reserve:ooo succeeded", setup{}},
		{"attempt without reserved space", "s", "local:v accept:oFF prepare+reserve:aFF retry", setup{}},
		{"read without reserved space", "r", unsettledRead + ":vFF confirm+values:.vv succeeded", setup{}},
		{"read of different versions", "r", unsettledRead + ":vFF confirm+values:.vt not-applied/no-space", setup{}},
		{"add of a deleted key", "n", unsettledRead + ":vFF confirm+values:.tt not-applied/no-space", setup{}},
		{
			"replication", "r", "local:v confirm:vff prepare:vFF prepare+reserve:vFF not-applied/no-quorum",
			setup{replicates: true},
		},
		{"full replica and another epoch", "d", "local:v prepare+omit:vFe retry", setup{}},
		{"full replica and a rival", "d", "local:v prepare+omit:vFr retry", setup{}},
		{"full replica and an equal promise", "d", "local:v prepare+omit:vF= prepare+omit+reserve", setup{}},
		{"value on a sole replica", "s", "local:v alone:F not-applied/local", setup{shape: oneReplica}},
		{"delete on a sole replica", "d", "local:v alone", setup{shape: oneReplica}},
	})
}

// A namespace can require more replicas than a write quorum, but only for writes.
func TestMinReplicas(t *testing.T) {
	three := setup{shape: needsThree}
	runScripts(t, []script{
		{"write", "s", "local:v accept:oof retry prepare:aav restore accept:ooo succeeded", three},
		{
			"write with a dead replica", "s", "local:v prepare+omit:vvf not-applied/too-few",
			setup{shape: needsThree, peers: "--d"},
		},
		{"read that changes the item", "m", "local:w accept+omit:oof succeeded", three},
		{"that read in doubt", "m", "local:w accept+omit:ouu retry prepare:fww accept:foo succeeded", three},
		{"that read after a write", "tm", "local:w accept+omit:oof retry", three},
		{"add that finds a value", "n", "local:o prepare+memory:ovv accept:oof succeeded", three},
		{"that add in doubt", "n", "local:t prepare:tt- accept:ouu retry prepare:fvv accept:foo backoff", three},
	})
}
