package round_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/round"
)

var (
	readsOneReplica = shape{replicas: 3, attached: 3, size: 3, readsOne: true}
	needsThree      = shape{replicas: 3, attached: 3, size: 3, minReplicas: 3}
	// migration moves the key from node 0 to node 3. Topology 1 starts it, and topology 2 switches the reads.
	migration = threeReplicas.with("m")
)

func TestShortcuts(t *testing.T) {
	runScripts(t, []script{
		{"own value", "a", "local:w accept:oo- succeeded", setup{hasRival: true}},
		{"own value that a rival has prepared", "a", "local:W prepare+omit", setup{}},
		{"own value below the peers' counter", "a", "local:w prepare+omit", setup{peerCounter: storedCounter}},
		{"another node's value", "a", "local:v prepare+omit:vv- accept:oo- succeeded", setup{}},
		{"blind write", "sa", "local:v accept:oo- succeeded", setup{}},
		{"blind write beside a rival", "s", "local:v prepare+omit", setup{hasRival: true}},
		{"set after a dependent write", "as", "local:v prepare+omit", setup{}},
		{"refused set", "xa", "local:v prepare+omit", setup{}},
		{"too few live replicas", "s", "local:w prepare+omit", setup{peers: "-dd"}},
		{"unreadable local record", "s", "local:f prepare:fvv accept:foo succeeded", setup{}},
		{"unreadable sole replica", "s", "local:f not-applied/local", setup{shape: oneReplica}},
	})
}

func TestNewKeys(t *testing.T) {
	grows := shape{replicas: 3, attached: 2, size: 2}.with("m")
	runScripts(t, []script{
		{"offer", "n", "local:o promise:o offer:.o- complete:o.. succeeded", setup{}},
		{"rejected offer", "n", "local:o promise:o offer:.rr backoff local:o prepare", setup{}},
		{"no local promise", "n", "local:o promise:r prepare+memory:oo- accept:oo- succeeded", setup{}},
		{"two replicas", "n", "local:o prepare+memory", setup{shape: twoReplicas}},
		{"a write quorum of three", "n", "local:o prepare+memory", setup{shape: readsOneReplica}},
		{"a namespace that needs three", "n", "local:o prepare+memory", setup{shape: needsThree}},
		{"migration", "n", "local:o prepare+memory", setup{shape: grows, topology: 1}},
		{"slow replica", "n", "local:o prepare+memory", setup{peers: "--s"}},
		{"dead replica", "n", "local:o prepare+memory", setup{peers: "--d"}},
		{"tombstone", "n", "local:t prepare", setup{}},
		{"replication", "r", "local:o confirm:ovf prepare", setup{replicates: true}},
		{"full replicas", "r", "local:o confirm:ovf prepare+memory:oFF prepare+reserve", setup{}},
	})
}

// An accept reaches a departing replica only after a remaining one holds it.
func TestAcceptDuringMigration(t *testing.T) {
	const staged = "local:v accept:.oo- complete:o... succeeded"
	runScripts(t, []script{
		{"departing replica", "s", staged, setup{shape: migration, topology: 1}},
		{"departing replica after the switch", "s", staged, setup{shape: migration, topology: 2}},
		{"remaining replica", "s", "local:v accept:oooo succeeded", setup{shape: migration, topology: 1, node: 1}},
	})
}

func TestOmittedValues(t *testing.T) {
	runScripts(t, []script{
		{"touch", "t", "local:w accept+omit", setup{}},
		{"touch after a read", "rt", "local:w accept+omit", setup{}},
		{"touch and delete", "td", "local:w accept", setup{}},
		{
			"touch of a newer value", "t", "local:v prepare+omit:vc- accept",
			setup{shape: threeReplicas.with("p"), topology: 1},
		},
		{"sole replica", "t", "local:w alone+omit+reserve", setup{shape: oneReplica}},
		{"migration", "t", "local:v prepare:vvvv accept", setup{shape: migration, topology: 1}},
		{"second try", "t", "local:e retry local:w accept", setup{}},
		{"write-back of a value that was read", "r", "local:v confirm:vof prepare+omit:vo- accept", setup{}},
		{"write-back of an unread value", "n", "local:v confirm:vof prepare+omit:vo- accept+omit", setup{}},
	})
}

func TestReadsInRound(t *testing.T) {
	copying := func(topology int) setup { return setup{shape: migration, topology: topology, replicates: true} }
	runScripts(t, []script{
		{"chosen value", "r", "local:v confirm:fvv succeeded", setup{}},
		{"chosen value in the promises", "r", "local:v confirm:vff prepare+omit:vv- succeeded", setup{}},
		{"stale local replica", "r", "local:o confirm:ovv prepare+memory:ovv accept:ooo succeeded", setup{}},
		{
			"absent on a read quorum", "r", "local:o confirm:off prepare+memory:o-- succeeded",
			setup{shape: readsOneReplica},
		},
		{"absent on a prepare quorum", "r", "local:o confirm:of prepare+memory:o- accept", setup{shape: twoReplicas}},
		{"other epochs", "r", "local:v confirm:vee retry", setup{}},

		{"replicated value", "r", "local:v confirm:vv- succeeded", setup{replicates: true}},
		{"value not confirmed locally", "r", "local:v confirm:fvv prepare:fvv accept", setup{replicates: true}},
		{"nothing to replicate", "r", "local:o confirm:foo succeeded", setup{replicates: true}},
		{"value only here", "r", "local:v confirm:voo prepare:foo accept", setup{replicates: true}},
		{"value purged since the read", "r", "local:v confirm:ooo prepare:ooo succeeded", setup{replicates: true}},
		{"value from before the migration", "r", "local:v confirm:vvvv prepare:vvvv accept", copying(1)},
		{"value written during the migration", "r", "local:c confirm:cccc succeeded", copying(1)},
		{"value after the switch", "r", "local:v confirm:vvvv succeeded", copying(2)},
	})
}

func TestLastBallotsAreKeptForDeletes(t *testing.T) {
	const last = round.MaxValueCounter - kv.Stride
	runScripts(t, []script{
		{"last value", "s", "local:v accept", setup{clockCounter: last}},
		{"one more value", "s", "local:v not-applied/out-of-ballots", setup{clockCounter: last + 1}},
		{"value and delete", "sd", "local:v accept", setup{clockCounter: last + 1}},
	})
}

// A ballot is used for one value, even if the local replica shows no trace of the last round.
func TestNextRoundUsesHigherBallot(t *testing.T) {
	for _, s := range []script{
		{"sole replica", "s", "local:v alone", setup{shape: oneReplica}},
		{"blind write", "s", "local:v accept", setup{shape: threeReplicas}},
		{"local promise", "n", "local:o promise", setup{shape: threeReplicas}},
		{"prepare", "a", "local:v prepare+omit", setup{shape: threeReplicas}},
	} {
		c := newCluster(s.shape)
		first := runScript(t, c, s)
		s.memory = first.Memory()
		if next := runScript(t, c, s); next.Ballot() <= first.Ballot() {
			t.Errorf("%s: the ballot %v follows %v", s.name, next.Ballot(), first.Ballot())
		}
	}
}

// An owner uses one counter for each operation.
func TestOwnerStaysWithinItsPromise(t *testing.T) {
	r := runScript(t, newCluster(threeReplicas), script{ops: "aa", words: "local:w accept"})
	if got := r.Ballot().Counter() - storedCounter; got != 2 {
		t.Errorf("the counter has advanced by %d, want 2", got)
	}
}
