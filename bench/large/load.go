package main

import (
	"math/rand/v2"

	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

const (
	connections = 64
	valueLen    = 1000
)

func keysFor(gigabytes float64) int { return int(gigabytes * 1e9 / valueLen) }

func setKey(key int) load.Request { return load.Request{Op: load.Set, Key: key, Size: valueLen} }

// randomRequests returns an endless mix of gets and sets. It sends each request from pickSet unchanged with
// probability setShare, and otherwise as a get of the same key.
func randomRequests(setShare float64, pickSet func() load.Request) load.Workload {
	return func(_ int, send func(load.Request) bool) {
		for {
			r := pickSet()
			if rand.Float64() >= setShare {
				r.Op = load.Get
			}
			if !send(r) {
				return
			}
		}
	}
}

// phase is the total of all turns of one load. A turn is one measurement of that load on one server.
type phase struct {
	Name string
	load.Tally
	PerSecond float64
	CPUMicros float64 // The server's CPU time per request
	// Written and Stored are the bytes written per byte of a request's value: by system calls, and
	// to the device.
	Written, Stored float64
}

func newPhase(name string, valueLen float64, turns ...system.Result) phase {
	r := system.Sum(turns)
	return phase{
		Name:      name,
		Tally:     r.Tally,
		PerSecond: r.PerSecond(),
		CPUMicros: r.CPUMicros(),
		Written:   r.PerRequest(r.Used.Written) / valueLen,
		Stored:    r.PerRequest(r.Used.Stored) / valueLen,
	}
}
