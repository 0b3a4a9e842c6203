package redis

import (
	"math/rand/v2"

	"unkai/internal/base/account"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
)

// procedureRunner applies procedures to items, in a coordinator's round or in a queue. Its apply method is in
// procedure.go. interpreter.go and queue.go each have a runner.
type procedureRunner struct {
	front       *frontend.Server
	frontConfig frontend.Config
	topology    func() *topology.View
	scripts     scriptRunner
	memory      overdraft // For the running commands, and the values of the running cycles
}

func newProcedureRunner(front *frontend.Server, scripts Scripts, top func() *topology.View) *procedureRunner {
	return &procedureRunner{
		front:       front,
		frontConfig: front.Config(),
		topology:    top,
		memory:      overdraft{front.Config().Memory.NewConsumer(account.Shared, nil)},
		scripts: scriptRunner{
			scripts: scripts,
			memory:  front.Config().Memory.NewConsumer(account.Shared, nil),
			running: make(chan struct{}, maxRunningScripts),
			clock:   new(microClock),
		},
	}
}

// newEnv returns the inputs of a procedure's commands. AwaitsBackup is set while the topology records a loss of data. A
// delete then leaves a tombstone even for an absent key, so that the merge of a backup does not restore the key.
func (r *procedureRunner) newEnv() rediscmd.Env {
	top := r.topology()
	return rediscmd.Env{
		Now:          r.frontConfig.Now(),
		TTLLead:      r.frontConfig.TTLLead(),
		MaxValueLen:  r.frontConfig.MaxValueLen,
		Seed:         rand.Uint64(),
		AwaitsBackup: top.DataLoss.Epoch != 0,
	}
}
