package finding

import (
	"slices"

	"unkai/internal/api"
)

// This file lists the kinds in the order of their ranks. Each code is a released name, and has an entry in
// docs/reference/FINDINGS.md. Only a kind that affects clients or endangers data is critical.
//
// Among equally urgent findings, the verdict puts those of a lower rank first. The rank is the order of initialization,
// so a declaration may name only earlier kinds as its causes. A cause in Causes.Own must have the finding's subject,
// one in Peer must concern its peer, and one in Shared may concern any node or the cluster. Effect and Tasks are set
// for the kinds that heartbeats spread.

var (
	// Outages take replicas out of service. They do not explain failing requests while every key has a quorum, because
	// the cluster tolerates that.
	Outages = []*Kind{TopologyStale, StoreDamaged, NodeDown, RecordsCorrupt, BucketsLost, ReplicasLost, NodeSlow}
	// obstacles keep background work from reaching or changing a replica.
	obstacles = slices.Concat(Outages, []*Kind{LinkBroken, StoreFull, FilesMissing})
	// badCredentials make new connections fail.
	badCredentials = []*Kind{CertificateUnusable, CertificateMisplaced}
)

// These lists include causes that have a later rank than their consequence. If the declaration named such a cause, Go
// would initialize the cause first, which would change the ranks.
func init() {
	LinkBroken.Causes.Peer = slices.Concat(badCredentials, []*Kind{NewConnectionsFail})
	RequestsFailing.Causes.Own = []*Kind{TopologyStale, GatewayLinkBroken, HintStoreFull, Overloaded}
	GatewayLost.Causes.Shared = []*Kind{NoMajority} // A node without a majority may be the one that is cut off
}

// Data is in danger now.
var (
	DuplicateNode = Declare(Kind{
		Code: "duplicate_node", Severity: api.SeverityCritical, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"identity"},
		Condition: "{is} running twice",
		Remedy:    "stop the process that runs on a copy of the data directory",
	})
	FilesMissing = Declare(Kind{
		Code: "files_missing", Severity: api.SeverityCritical, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"files"},
		Condition: "{has} lost {its} data files",
		Remedy:    "keep it running, and take a backup now; then stop it, empty its data directory, start it, and run 'unkai status'",
	})
	ForeignCluster = Declare(Kind{
		Code: "foreign_cluster", Severity: api.SeverityCritical, Label: "PROBLEM",
		Condition: "{is} configured to join another cluster",
		Remedy:    "list only the nodes of this cluster in --join",
	})
)

// Replicas are out of service or lost. The order is that of verdict.Situation.ChooseNextStep.
var (
	TopologyStale = Declare(Kind{
		Code: "topology_stale", Severity: api.SeverityDegraded, Label: "NOT SERVING",
		Effect: api.EffectDown, Tasks: []string{"topology"},
		Condition: "cannot follow the topology",
		Remedy:    "check its disk and its log; it then serves again automatically",
	})
	StoreDamaged = Declare(Kind{
		Code: "store_damaged", Severity: api.SeverityDegraded, Label: "DAMAGED",
		Condition: "{is} damaged",
		Remedy:    "keep its files, and follow the next step of 'unkai status'",
	})
	NodeDown = Declare(Kind{
		Code: "node_down", Severity: api.SeverityDegraded, Label: "DOWN",
		Condition: "{is} down",
		Remedy:    "start it, or repair the network",
	})
	RecordsCorrupt = Declare(Kind{
		Code: "records_corrupt", Severity: api.SeverityDegraded, Label: "CORRUPT",
		Condition: "{is} corrupt",
		Remedy:    "check its disk while it restores the records from other replicas",
		Causes:    Causes{Own: []*Kind{FilesMissing}},
	})
	BucketsLost = Declare(Kind{
		Code: "buckets_lost", Severity: api.SeverityCritical, Label: "LOST",
		Condition: "too many replicas have lost their data",
		Remedy:    "keep all files, and see docs/RECOVERY.md",
	})
	DataLoss = Declare(Kind{
		Code: "data_loss", Severity: api.SeverityDegraded, Label: "DATA LOSS",
		Condition: "data may be lost",
		Remedy:    "merge the newest backup, and then run '" + api.AcknowledgeCommand + "'",
	})
	ReplicasLost = Declare(Kind{
		Code: "replicas_lost", Severity: api.SeverityDegraded, Label: "REPLICAS LOST",
		Condition: "some buckets have lost a replica",
		Remedy:    "run 'unkai rebalance'",
	})
	HintsLost = Declare(Kind{
		Code: "hints_lost", Severity: api.SeverityDegraded, Label: "DATA LOSS",
		Condition: "may have lost hints",
		Remedy:    "check its disk, and then run '" + api.AcknowledgeCommand + "'",
	})
)

// A running node or gateway has a fault.
var (
	StoreFull = Declare(Kind{
		Code: "store_full", Severity: api.SeverityDegraded, Label: "FULL",
		Condition: "{is} full",
		Remedy:    "delete keys, free up space or add nodes",
	})
	NamespaceFull = Declare(Kind{
		Code: "namespace_full", Severity: api.SeverityCritical, Label: "FULL", FailsClients: true,
		Condition: "{is} full",
		Remedy:    "delete some of its keys, or raise the limit with 'unkai namespace set PREFIX --max-bytes SIZE'",
	})
	DirectoryUnwritable = Declare(Kind{
		Code: "directory_unwritable", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"data_directory", "votes", "ballots"},
		Condition: "cannot write to {its} data directory",
		Remedy:    "check the disk's health, free space and permissions",
		Causes:    Causes{Own: []*Kind{FilesMissing, StoreFull}},
	})
	CertificateUnusable = Declare(Kind{
		Code: "certificate_unusable", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"certificate"},
		Condition: "cannot use {its} certificate",
		Remedy:    "replace the files, which are reloaded automatically",
	})
	CertificateMisplaced = Declare(Kind{
		Code: "certificate_misplaced", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"certificate_name"},
		Condition: "{has} the certificate of another node",
		Remedy:    "copy this host's own certificate and settings to it",
	})
	PeerKeyUnusable = Declare(Kind{
		Code: "peer_key_unusable", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"peer_key"},
		Condition: "cannot use {its} peer key",
		Remedy:    "put the old key back, and see docs/SECURITY.md#add-or-rotate-the-peer-key",
	})
	LinkBroken = Declare(Kind{
		Code: "link_broken", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"peers"},
		Condition: "cannot reach a running node",
		Remedy:    "check the network and the log of both",
		Causes:    Causes{Own: badCredentials},
	})
	NodeSlow = Declare(Kind{
		Code: "node_slow", Severity: api.SeverityDegraded, Label: "SLOW",
		Condition: "{is} slow",
		Remedy:    "check its disk, CPU and network",
	})
	NewConnectionsFail = Declare(Kind{
		Code: "new_connections_fail", Severity: api.SeverityDegraded, Label: "AT RISK",
		Effect: api.EffectAtRisk, Tasks: []string{"connections"},
		Condition: "{has} trouble with new peer connections",
		Remedy:    "check firewalls, certificates, DNS and the limit on open files",
		Causes:    Causes{Shared: badCredentials},
	})
	AddressWrong = Declare(Kind{
		Code: "address_wrong", Severity: api.SeverityDegraded,
		Effect: api.EffectDegraded, Tasks: []string{"advertised_address"},
		Condition: "{is} advertising the address of another node",
		Remedy:    "correct --advertise-peer, and restart the node",
	})
	LoopbackAddress = Declare(Kind{
		Code: "loopback_address", Severity: api.SeverityDegraded,
		Effect: api.EffectDegraded, Tasks: []string{"address"},
		Condition: "{is} listening only on loopback",
		Remedy:    "map the name to this host's network address in /etc/hosts, or configure that address, and restart the node",
	})
	RedisAddressUnreachable = Declare(Kind{
		Code: "redis_address_unreachable", Severity: api.SeverityDegraded,
		Effect: api.EffectDegraded, Tasks: []string{"redis_address"},
		Condition: "{is} unreachable at {its} Redis address",
		Remedy:    "check the client network or --advertise-redis",
	})
	ClockWrong = Declare(Kind{
		Code: "clock_wrong", Severity: api.SeverityDegraded, Label: "PROBLEM",
		Condition: "{has} a wrong clock",
		Remedy:    "synchronize the clocks",
	})
	Overloaded = Declare(Kind{
		Code: "overloaded", Severity: api.SeverityDegraded, Label: "OVERLOADED", FailsClients: true,
		Condition: "{is} overloaded",
		Remedy:    "reduce the load, or add capacity",
	})
	GatewayLinkBroken = Declare(Kind{
		Code: "gateway_link_broken", Severity: api.SeverityDegraded, Label: "GATEWAY",
		Condition: "cannot reach a running node",
		Remedy:    "check the network, the certificates and its log",
		Causes: Causes{
			Own: badCredentials, Peer: slices.Concat(badCredentials, []*Kind{NewConnectionsFail, NodeSlow}),
		},
	})
	GatewayLost = Declare(Kind{
		Code: "gateway_lost", Severity: api.SeverityDegraded, Label: "GATEWAY", FailsClients: true,
		Condition: "{is} lost",
		Remedy:    "run 'unkai health' on its host, and read its log",
	})
	GatewayStopped = Declare(Kind{
		Code: "gateway_stopped", Severity: api.SeverityDegraded, Label: "GATEWAY", FailsClients: true,
		Condition: "{is} stopped",
		Remedy:    "start it, or run 'unkai gateway remove' if it is no longer needed",
	})
	ConnectionsFailing = Declare(Kind{
		Code: "connections_failing", Severity: api.SeverityCritical, Label: "FAILING", FailsClients: true,
		Condition: "{is} rejecting connections",
		Remedy:    "raise --max-connections or the limit on open files, or use smaller connection pools",
	})
	TooManySiblings = Declare(Kind{
		Code: "too_many_siblings", Severity: api.SeverityDegraded,
		Effect: api.EffectDegraded, Tasks: []string{"siblings"},
		Condition: "{has} a key with too many siblings",
		Remedy:    "merge them with 'unkai get --siblings' and 'unkai set'",
	})
)

// These are usually the consequences of the kinds above.
var (
	NoQuorum = Declare(Kind{
		Code: "no_quorum", Severity: api.SeverityCritical, Label: "NO QUORUM",
		Condition: "some keys have no quorum",
		Remedy:    "fix the nodes that the other findings name",
		Causes:    Causes{Shared: Outages},
	})
	NoSpace = Declare(Kind{
		Code: "no_space", Severity: api.SeverityCritical, Label: "FULL",
		Condition: "some keys reject new data",
		Remedy:    "free up space on the full nodes",
		Causes:    Causes{Shared: []*Kind{StoreFull}},
	})
	RequestsFailing = Declare(Kind{
		Code: "requests_failing", Severity: api.SeverityCritical, Label: "FAILING", FailsClients: true,
		Condition: "{is} failing requests",
		Remedy:    "look up the error in docs/reference/FINDINGS.md, run 'unkai slow', and check its log",
		Causes:    Causes{Shared: []*Kind{NoQuorum, NoSpace, FilesMissing, LinkBroken, NodeSlow, Overloaded}},
	})
	TooManyTombstones = Declare(Kind{
		Code: "too_many_tombstones", Severity: api.SeverityCritical, Label: "FULL", FailsClients: true,
		Condition: "{is} rejecting new keys",
		Remedy:    "start or replace the nodes that are down",
		Causes:    Causes{Shared: slices.Concat(Outages, []*Kind{LinkBroken})},
	})
	NotServing = Declare(Kind{
		Code: "not_serving", Severity: api.SeverityDegraded, Label: "NOT SERVING",
		Condition: "{is} not serving",
		Remedy:    "check its log if this persists",
		Causes:    Causes{Own: append([]*Kind{ConnectionsFailing}, badCredentials...), Shared: []*Kind{NoQuorum}},
	})
	NoMajority = Declare(Kind{
		Code: "no_majority", Severity: api.SeverityDegraded, Label: "NO MAJORITY",
		Condition: "the topology cannot change",
		Remedy:    "start the nodes that are down",
		Causes:    Causes{Shared: Outages},
	})
	HintStoreFull = Declare(Kind{
		Code: "hint_store_full", Severity: api.SeverityDegraded,
		Condition: "{has} a full hint store",
		Remedy:    "start the nodes that are down, or fix the network partition",
		Causes:    Causes{Shared: obstacles},
	})
	ChangePending = Declare(Kind{
		Code: "change_pending", Severity: api.SeverityDegraded, Label: "automatic",
		Condition: "an automatic job is pending",
		Remedy:    "watch it with 'unkai jobs'",
	})
	// TaskFailing also covers the impairments of later releases.
	TaskFailing = Declare(Kind{
		Code: "task_failing", Severity: api.SeverityDegraded,
		Condition: "{has} a failing background task",
		Remedy:    "check its disk and its log",
		Effect:    api.EffectDegraded,
		Causes:    Causes{Own: []*Kind{DirectoryUnwritable, GatewayLinkBroken}, Shared: obstacles},
	})
	ReplicasUnverified = Declare(Kind{
		Code: "replicas_unverified", Severity: api.SeverityDegraded, Label: "NOT VERIFIED",
		Condition: "cannot verify some replicas",
		Remedy:    "run 'unkai repair' for the reason",
		Causes:    Causes{Shared: slices.Concat(obstacles, []*Kind{Overloaded})},
	})
)

// Warnings and information leave a cluster healthy, so they need no condition.
var (
	ReleaseIncompatible = Declare(Kind{
		Code: "release_incompatible", Severity: api.SeverityWarning,
		Remedy: "start this release on all nodes; with --store memory, first upgrade all to the previous release",
	})
	CertificateExpiring = Declare(Kind{
		Code: "certificate_expiring", Severity: api.SeverityWarning,
		Remedy: "renew it; see docs/SECURITY.md#rotate-certificates",
	})
	DataVolatile = Declare(Kind{
		Code: "data_volatile", Severity: api.SeverityWarning,
		Remedy: "stop the node, move the directory to a disk, and change --data",
	})
	ZoneCritical = Declare(Kind{
		Code: "zone_critical", Severity: api.SeverityWarning,
		Remedy: "keep a replica in each of at least three zones; see docs/CLUSTER.md#deploy-across-zones",
		Causes: Causes{Shared: Outages},
	})
	NodeRefused = Declare(Kind{
		Code: "node_refused", Severity: api.SeverityWarning,
		Remedy: "if it belongs to this cluster, admit its host with 'unkai user admit-hosts'",
	})
	PeerPortOpen = Declare(Kind{
		Code: "peer_port_open", Severity: api.SeverityWarning,
		Remedy: "give all nodes --peer-key or --tls-ca, without \"peer\" in --tls-optional",
	})
	UpgradeUnfinished = Declare(Kind{
		Code: "upgrade_unfinished", Severity: api.SeverityWarning,
		Remedy: "run 'unkai upgrade' for the next step",
	})
	SettingIgnored = Declare(Kind{
		Code: "setting_ignored", Severity: api.SeverityWarning,
		Remedy: "run that command, or change the setting",
	})
	LookupsSlow = Declare(Kind{
		Code: "dns_slow", Severity: api.SeverityWarning,
		Remedy: "check the name servers in /etc/resolv.conf",
	})
	ConnectionLimitReached = Declare(Kind{
		Code: "connection_limit_reached", Severity: api.SeverityWarning,
		Remedy: "raise --max-connections",
	})
	CollectionLarge = Declare(Kind{
		Code: "collection_large", Severity: api.SeverityWarning,
		Remedy: "find it with 'redis-cli --memkeys', and shrink it or raise the limit",
	})
	HashTagLarge = Declare(Kind{
		Code: "hash_tag_large", Severity: api.SeverityWarning,
		Remedy: "shrink them, use more tags or raise the limit",
	})
	FilesKept = Declare(Kind{
		Code: "files_kept", Severity: api.SeverityWarning, Label: "KEPT FILES",
		Remedy: "read them with 'unkai export --data', and then delete the directory",
	})
	BallotsLow = Declare(Kind{
		Code: "ballots_low", Severity: api.SeverityWarning,
		Remedy: "restore a backup into a new cluster",
	})
	IncarnationsLow = Declare(Kind{
		Code: "incarnations_low", Severity: api.SeverityWarning,
		Remedy: "stop any node that restarts repeatedly with --store memory, and restore a backup into a new cluster before the limit",
	})
	EpochsLow = Declare(Kind{
		Code: "epochs_low", Severity: api.SeverityWarning,
		Remedy: "flush less often, and restore a backup into a new cluster before the limit",
	})
	CorruptionDetected = Declare(Kind{
		Code: "corruption_detected", Severity: api.SeverityInfo, Label: "CORRUPT",
		Remedy: "check its disk and its log",
	})
	Handoff = Declare(Kind{
		Code: "handoff", Severity: api.SeverityInfo, Label: "handoff",
		Remedy: "keep the node running until it has delivered them",
	})
)

// ClientsLockedOut explains no other finding, because only the clients with that login fail.
var ClientsLockedOut = Declare(Kind{
	Code: "clients_locked_out", Severity: api.SeverityCritical, Label: "LOCKED OUT", FailsClients: true,
	Effect: api.EffectDegraded, Tasks: []string{"logins"},
	Condition: "{is} rejecting clients whose login was changed or removed",
	Remedy:    "give these clients a valid login, or stop them; the log has their addresses",
})
