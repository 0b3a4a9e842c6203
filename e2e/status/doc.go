// Package status checks 'unkai status' against what clients experience. Its clusters come from 'unkai init', and run
// in network namespaces behind a gateway and the packaged HAProxy configuration. The tests need Linux, root and the
// full tier.
package status
