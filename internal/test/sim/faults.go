package sim

import (
	"slices"
	"time"
)

// scheduleFaults injects a random fault every few seconds until the fault period ends.
func (sim *Simulation) scheduleFaults() {
	wait := time.Duration(500+sim.bus.rng.IntN(8000)) * time.Millisecond
	sim.scheduleDuringFaults(wait, "fault", func() {
		sim.injectRandomFault()
		sim.scheduleFaults()
	})
}

// scheduleDuringFaults schedules do after wait, unless the fault period is over by then.
func (sim *Simulation) scheduleDuringFaults(wait time.Duration, name string, do func()) {
	if !time.Now().Add(wait).After(sim.faultsEnd) {
		sim.bus.scheduleAfter(wait, &event{name: name, do: do})
	}
}

// injectRandomFault injects one fault, or heals partitions. The order of kinds is part of what a
// seed means.
func (sim *Simulation) injectRandomFault() {
	r := sim.bus.rng
	h := sim.hosts[r.IntN(len(sim.hosts))]
	kinds := []struct {
		name   string
		weight int
		do     func()
	}{
		{"crash", 20, func() {
			// An in-memory node loses its data, which only one of three replicas may do at a time.
			if !sim.cfg.Memory || sim.canLoseHost() {
				sim.replicaLost = sim.replicaLost || sim.cfg.Memory
				sim.crashHost(h)
				sim.scheduleRestart(h, 20*time.Second)
			}
		}},
		{"power cut", 3, func() {
			if !sim.cfg.Memory {
				sim.crashAll()
			}
		}},
		{"stall", 15, func() { sim.stallHost(h, 10*time.Second) }},
		{"isolate", 12, func() { sim.isolateHost(h) }},
		{"partition", 8, sim.partitionRandomly},
		{"one-way partition", 8, func() { sim.partitionOneWay(h) }},
		{"heal", 20, sim.healPartitions},
		{"clock skew", 8, func() { sim.skewClock(h) }},
		{"join", 8, func() { sim.joinSpare(sim.chancePerMille(500)) }},
		{"backup", 8, func() { sim.backUpHost(h) }},
		{"restore", 14, func() { sim.retryFault("restore", 40, sim.restoreOldBackup) }},
		{"crash half", 3, func() {
			if !sim.cfg.Memory {
				sim.crashHalf()
			}
		}},
		{"wipe", 10, func() { sim.retryFault("wipe", 60, func() bool { return sim.tryWipeHost(h) }) }},
		{"corrupt", 14, func() { sim.corruptRecords(h) }},
		{"flush", map[bool]int{true: 15}[sim.cfg.Flush], func() { sim.startFlush(h) }},
		{"full disk", 6, func() { sim.fillDisk(h) }},
		{"long crash", map[bool]int{true: 10}[sim.cfg.AutoReplace > 0], func() { sim.retryFault("long crash", 20, sim.crashAndAddSpare) }},
		{"shutdown", 12, func() { sim.shutDownHost(h) }},
		{"slow", 12, func() { h.slowDown(randomSlowFault(r), sim.randomDuration(15*time.Second)) }},
		{"fork", 8, func() { sim.forkHost(h) }},
	}
	total := 0
	for i := range kinds {
		if slices.Contains(sim.cfg.FrequentFaults, kinds[i].name) {
			kinds[i].weight *= 8
		}
		total += kinds[i].weight
	}
	at := r.IntN(total)
	for _, k := range kinds {
		if at -= k.weight; at < 0 {
			sim.countFault(k.name)
			sim.logf("FAULT %s (host %d)", k.name, h.number)
			k.do()
			return
		}
	}
}

// scheduleRestart restarts h after a random delay below maxDelay.
// h.boot counts the host's starts, and h.endpoint is nil while the host is down.
func (sim *Simulation) scheduleRestart(h *host, maxDelay time.Duration) {
	if h.boot == 0 {
		return
	}
	life := h.boot
	sim.bus.scheduleAfter(time.Duration(sim.bus.rng.Int64N(int64(maxDelay))), &event{name: "restart", do: func() {
		if h.boot == life && h.endpoint == nil && !h.removed {
			if sim.chancePerMille(200) && !sim.cfg.Ports { // Gateways need one of their seed addresses
				h.addr += "1" // Change the port
			}
			sim.startHost(h)
		}
	}})
}

func (sim *Simulation) crashAll() {
	for _, h := range sim.hosts {
		if h.endpoint != nil {
			sim.crashHost(h)
			sim.scheduleRestart(h, 5*time.Second)
		}
	}
}

func (sim *Simulation) crashHalf() {
	n := 0
	for _, h := range sim.hosts {
		if h.endpoint != nil {
			n++
		}
	}
	n = (n + 1) / 2
	for _, i := range sim.bus.rng.Perm(len(sim.hosts)) {
		if h := sim.hosts[i]; h.endpoint != nil && n > 0 {
			n--
			sim.crashHost(h)
			sim.scheduleRestart(h, 10*time.Second)
		}
	}
}

// retryFault calls do every 500 ms until it returns true, at most tries times.
func (sim *Simulation) retryFault(name string, tries int, do func() bool) {
	if !do() && tries > 1 {
		sim.scheduleDuringFaults(500*time.Millisecond, name, func() { sim.retryFault(name, tries-1, do) })
	}
}

// stallHost delays the messages from h and the requests to it, for a random duration below limit. The node's
// goroutines keep running.
func (sim *Simulation) stallHost(h *host, limit time.Duration) {
	d := sim.randomDuration(limit)
	h.stalledUntil = time.Now().Add(d)
	sim.recheckLinks()
	sim.bus.scheduleAfter(d+1, &event{name: "resume", do: sim.recheckLinks})
}

// maxShortStall is a stall that the failure detector tolerates on a busy machine.
const maxShortStall = 600 * time.Millisecond

// scheduleShortStalls stalls one host at a time. The links stay up, and such a stall explains no error.
func (sim *Simulation) scheduleShortStalls() {
	h := sim.hosts[sim.bus.rng.IntN(len(sim.hosts))]
	length := maxShortStall - sim.randomDuration(maxShortStall/3)
	h.stalledUntil = time.Now().Add(length)
	sim.countFault("short stall")
	sim.logf("FAULT short stall of %v (host %d)", length, h.number)
	sim.scheduleDuringFaults(length+sim.randomDuration(2*time.Second), "short stall", sim.scheduleShortStalls)
}

func (sim *Simulation) isolateHost(h *host) {
	for _, o := range sim.hosts {
		sim.cut[h.number][o.number], sim.cut[o.number][h.number] = o != h, o != h
	}
	sim.recheckLinks()
}

func (sim *Simulation) cutLink(a, b *host) {
	sim.cut[a.number][b.number] = true
	sim.cut[b.number][a.number] = true
	sim.recheckLinks()
}

func (sim *Simulation) partitionRandomly() {
	side := make([]bool, len(sim.hosts))
	for i := range side {
		side[i] = sim.chancePerMille(500)
	}
	for i := range side {
		for j := range side {
			sim.cut[i][j] = side[i] != side[j]
		}
	}
	sim.recheckLinks()
}

// partitionOneWay drops either h's outbound or its inbound messages for some of the other hosts.
func (sim *Simulation) partitionOneWay(h *host) {
	out := sim.chancePerMille(500)
	for _, o := range sim.hosts {
		if o == h || sim.chancePerMille(300) {
			continue
		}
		if out {
			sim.cut[h.number][o.number] = true
		} else {
			sim.cut[o.number][h.number] = true
		}
	}
	sim.recheckLinks()
}

func (sim *Simulation) healPartitions() {
	for i := range sim.cut {
		clear(sim.cut[i])
	}
	sim.recheckLinks()
}

// skewClock offsets h's clock by up to 100 ms, 5 seconds or an hour.
func (sim *Simulation) skewClock(h *host) {
	limit := []time.Duration{100 * time.Millisecond, 5 * time.Second, time.Hour}[sim.bus.rng.IntN(3)]
	if sim.cfg.EventualW > 0 && (sim.cfg.Flush || sim.cfg.Clear) { // Clocks order the writes of a node that missed a flush
		limit = 50 * time.Millisecond
	}
	skew := time.Duration(sim.bus.rng.Int64N(int64(2*limit))) - limit
	h.mu.Lock()
	h.skew = skew
	h.mu.Unlock()
}

// joinSpare starts an unused host, if there is one. With manual, the node waits for an operator to
// attach it.
func (sim *Simulation) joinSpare(manual bool) {
	if i := slices.IndexFunc(sim.hosts, (*host).isUnused); i >= 0 {
		sim.hosts[i].manual = manual
		sim.startHost(sim.hosts[i])
	}
}

// healAll ends every fault and restarts the crashed hosts.
func (sim *Simulation) healAll() {
	if sim.watcher != nil { // Migrations continue, but their steps must trigger no more faults
		sim.watcher.healed = true
	}
	sim.endFork()
	sim.healPartitions()
	for _, h := range sim.hosts {
		h.stalledUntil = time.Time{}
		h.slow.Store(nil)
		if h.endpoint != nil {
			h.engine.SetFull(false)
		}
		h.mu.Lock()
		h.skew = 0
		starting := h.endpoint != nil && (h.node == nil || h.node.IsWaiting())
		h.mu.Unlock()
		if starting { // Its seed addresses may be out of date
			sim.crashHost(h)
			sim.bus.scheduleAfter(time.Second, &event{name: "restart", do: func() { sim.startHost(h) }})
			continue
		}
		if h.boot > 0 && h.endpoint == nil && !h.removed {
			sim.startHost(h)
		}
	}
	sim.network = NetworkFaults{}
	sim.linkDelay.Store(0)
	sim.recheckLinks()
}
