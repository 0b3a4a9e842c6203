package main

import (
	"slices"

	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
)

// feature is one operation through one interface, which is one row of the report.
type feature struct {
	name     string // It starts with the interface
	data     *dataset
	driver   driver
	isSerial bool // One client runs the operation, which is a bulk operation or a command
	// bypassesGateway is set for the Go client and the commands, which connect to the nodes.
	bypassesGateway bool

	peer       string // The name of the other system's server, if it has the feature
	peerDriver driver
}

// listGroups returns all features. The features of a group share their servers.
func listGroups() [][]feature {
	return [][]feature{
		slices.Concat(listValueFeatures(100, 10_000), listBatchFeatures(), listKeyFeatures(), listMissFeatures()),
		slices.Concat(listValueFeatures(100_000, 100), listValueFeatures(7321, 1000)),
		slices.Concat(listAppendFeatures(100), listAppendFeatures(100_000)),
		slices.Concat(listScriptFeatures(), listNamespaceFeatures()),
		slices.Concat(listCollectionFeatures(10), listCollectionFeatures(1000)),
		listCollectionFeatures(10_000),
		slices.Concat(listMixedFeatures(137), listMixedFeatures(3333), listHashTagFeatures()),
		listScanFeatures(),
		slices.Concat(listQueryFeatures(), listCommandFeatures()),
	}
}

// overWire returns a feature whose operation sends the requests, one round trip each. The peer is the system whose
// protocol they use.
func overWire(name string, data *dataset, requests ...wire.Request) feature {
	f := feature{data: data, driver: send(requests...), peerDriver: send(requests...)}
	switch requests[0].Protocol {
	case wire.Redis:
		f.name, f.peer = "redis "+name, valkey
	case wire.Memcached:
		f.name, f.peer = "memcached "+name, memcached
	case wire.HTTP:
		f.name = "http " + name
	}
	return f
}

func overGoClient(name string, data *dataset, call goCall) feature {
	return feature{name: "go " + name, data: data, driver: callGoClient(call), bypassesGateway: true}
}

func overCommands(name string, data *dataset, lines ...string) feature {
	return feature{name: "command " + name, data: data, driver: runCommands(lines...), bypassesGateway: true}.serial()
}

// like compares f with the commands that do the same work on Valkey.
func (f feature) like(requests ...wire.Request) feature {
	f.peer, f.peerDriver = valkey, send(requests...)
	return f
}

func (f feature) serial() feature {
	f.isSerial = true
	return f
}

// driverFor returns nil if the server lacks the feature.
func (f feature) driverFor(s *system.Server) driver {
	switch {
	case s.Kind.IsUnkai():
		return f.driver
	case s.Name == f.peer:
		return f.peerDriver
	}
	return nil
}
